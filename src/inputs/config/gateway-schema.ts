/**
 * The schema of `gateway`. It defines which pods belong to which ring, and the fence settings for all pods, one ring,
 * or one pod.
 */
import * as z from 'zod';
import { NAME_PATTERN_MAX_CHARS } from '../../core/policy/admission.ts';
import type { FenceShape } from './fence-schema.ts';
import { api, LABEL_KEY, namespaces, selectors } from './pods-schema.ts';

const TEMPLATE = new RegExp(`^([^{}]|\\{${LABEL_KEY}\\})+$`);

/** A template that builds a ring's name from a pod's Kubernetes labels. */
export const clusterTemplate = z.string().max(1_024).regex(TEMPLATE, {
  error: 'must be text with the names of pod labels in braces, such as {app.kubernetes.io/instance}.{namespace}',
});

const portNumber = z.int().min(1).max(65_535);
const PORT_WORDS =
  'must be a port from 1 to 65535, or the name of a container port, which may contain the wildcards * and ?';

/**
 * The default template for a ring's name. It produces a name that equals the cluster label that some Grafana charts
 * set.
 */
export const DEFAULT_CLUSTER = '{app.kubernetes.io/instance}.{namespace}';

/** The port names in the charts of Tempo, Loki, Mimir, Alertmanager and Consul, and memberlist's default port. */
const GOSSIP_PORTS = ['*memberlist*', 'gossip*', 'clusterpeer-*', 'mesh', 'mesh-tcp', 'mesh-udp', 'serf*', 7946];

const gossipPort = z.union(
  [
    portNumber,
    z
      .string()
      .regex(/^[a-z0-9*?-]{1,15}$/)
      // A port number from an environment variable arrives as a string. A string of digits cannot be a port name,
      // because a name must contain a letter.
      .transform((text) => (/^\d+$/.test(text) ? Number(text) : text))
      .refine((one) => typeof one === 'string' || portNumber.safeParse(one).success, { error: PORT_WORDS }),
  ],
  { error: PORT_WORDS },
);

/** A deep Partial of T. Arrays are left as they are. */
export type Parts<T> = T extends readonly unknown[]
  ? T
  : T extends object
    ? { readonly [Key in keyof T]?: Parts<T[Key]> | undefined }
    : T;

type OpenShape<Shape extends z.ZodRawShape> = {
  [Key in keyof Shape]: z.ZodOptional<z.ZodType<Parts<z.output<Shape[Key]>>, Parts<z.input<Shape[Key]>>>>;
};

/**
 * Makes all settings optional and removes their defaults. Settings exist at several levels (all pods, one ring, one
 * pod), and a default at one level must not override a value at another.
 */
function open<Shape extends z.ZodRawShape>(shape: Shape): OpenShape<Shape> {
  const parts = Object.entries(shape).map(([key, field]) => [key, openField(field as z.ZodType)]);
  return Object.fromEntries(parts) as OpenShape<Shape>;
}

function openField(field: z.ZodType): z.ZodType {
  const hasDefault = field instanceof z.ZodDefault || field instanceof z.ZodPrefault || field instanceof z.ZodOptional;
  const inner = hasDefault ? (field.unwrap() as z.ZodType) : field;
  const bare = inner instanceof z.ZodObject ? z.strictObject(open(inner.shape)) : inner;
  return bare.optional().describe(field.description ?? '');
}

/**
 * The fence settings that many pods can share. `proxyPort` is omitted, because the gateway finds a free port in each
 * pod.
 */
function manyPods(fence: FenceShape) {
  const { name, cluster, listen, engine, local, transparent, app, ...same } = fence;
  return {
    ...same,
    admit: same.admit
      .unwrap()
      .omit({ pods: true })
      .prefault({})
      .describe("Addresses to allow in addition to the ring's pods."),
    transparent: transparent
      .unwrap()
      .omit({ port: true, proxyPort: true, host: true })
      .describe('How the kernel intercepts gossip.'),
    app: app
      .unwrap()
      .omit({ address: true })
      .prefault({})
      .describe("The apps' transport, and whether they send and accept the cluster label."),
  };
}

/**
 * The settings allowed for one ring, or in one pod's annotations. `uid` is omitted because all fences share a process.
 */
export function ringSettings(fence: FenceShape) {
  const { transparent, ...same } = manyPods(fence);
  return open({ ...same, transparent: transparent.omit({ uid: true }).describe(transparent.description ?? '') });
}

export function gatewaySchema(fence: FenceShape) {
  return z
    .strictObject({
      selector: selectors
        .optional()
        .describe(
          'A Kubernetes label selector for member pods, or a list of selectors, of which a pod must match one. By default, gateways select pods with `app.kubernetes.io/part-of=memberlist`, and the pods of apps that Ringfence recognises. They also select any other pod in the same Helm release, if that pod listens on the gossip port.',
        ),
      namespaces: namespaces.describe('Namespaces to watch. Empty: all.'),
      ports: z
        .array(gossipPort)
        .min(1)
        .max(16)
        .prefault(GOSSIP_PORTS)
        .describe(
          'The gossip ports, as numbers or container port names. Names may contain the wildcards * and ?. Each matching port is a separate ring. If no container port matches, the listed numbers are used. Apps that Ringfence recognises have their own defaults.',
        ),
      cluster: clusterTemplate
        .default(DEFAULT_CLUSTER)
        .describe(
          "Template for the ring's name and cluster label. It can contain {namespace}, {port}, and the name of any pod label in braces. If a pod has several gossip ports, the template must contain {port}. Apps that Ringfence recognises have their own defaults.",
        ),
      api,
      ...open(manyPods(fence)),
      rings: z
        .array(
          z.strictObject({
            ring: z
              .string()
              .min(1)
              .max(NAME_PATTERN_MAX_CHARS)
              .describe(
                'The ring that this entry applies to, by the name that `gateway.cluster` gives it. May contain the wildcards * and ?.',
              ),
            cluster: clusterTemplate
              .optional()
              .describe('A new name and cluster label for the ring. Overrides `gateway.cluster`.'),
            ...ringSettings(fence),
          }),
        )
        .max(256)
        .default([])
        .describe('Per-ring settings. Later entries override earlier ones.'),
    })
    .describe(
      'Settings of `ringfence gateway`. This section also takes the fence settings above, except `name`, `listen`, `app.address`, `transparent.port` and `transparent.proxyPort`.',
    );
}

export type GatewayFile = z.output<ReturnType<typeof gatewaySchema>>;
/** The fence settings from an entry of `gateway.rings`, or from a pod's annotations. */
export type RingSettings = z.output<z.ZodObject<ReturnType<typeof ringSettings>>>;
