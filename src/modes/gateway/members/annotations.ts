/** The annotations that configure a gateway or the sidecar injector for one pod, or for all pods of a namespace. */
import * as z from 'zod';
import { fenceSchema } from '../../../inputs/config/fence-schema.ts';
import { clusterTemplate, type RingSettings } from '../../../inputs/config/gateway-schema.ts';
import { describeIssue } from '../../../inputs/config/issues.ts';
import { selectors } from '../../../inputs/config/pods-schema.ts';
import { ANNOTATION_PREFIX } from '../../../inputs/kubernetes/pod.ts';

const onOrOff = z.enum(['on', 'off', 'true', 'false']).transform((word) => word === 'on' || word === 'true');

const ports = z
  .string()
  .regex(/^\d{1,5}( *, *\d{1,5}){0,15}$/, { error: 'must be a port, or a comma-separated list of ports' })
  .transform((text) => [...new Set(text.split(',').map(Number))])
  .refine((numbers) => numbers.every((one) => one >= 1 && one <= 65_535), { error: 'must be 1 to 65535' });

const wholeNumber = (max: number) =>
  z
    .string()
    .refine((text) => /^[1-9]\d*$/.test(text) && Number(text) <= max, { error: `must be a number from 1 to ${max}` })
    .transform(Number);

const list = z
  .string()
  .max(16_384)
  .transform((text) => text.split(/[\s,]+/).filter((entry) => entry !== ''))
  .refine((entries) => entries.length > 0, { error: 'is empty' });

const objectName = z
  .string()
  .regex(/^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$/, { error: 'must be a valid Kubernetes object name' });
const cpu = z.string().regex(/^\d{1,6}(m|\.\d{1,3})?$/, { error: 'must be an amount of CPU, such as 100m or 1.5' });
const memory = z.string().regex(/^\d{1,6}(\.\d{1,3})?[MG]i?$/, { error: 'must be an amount of memory, such as 256Mi' });

const { stage, wire, shield } = fenceSchema.shape;
const { sends, takes, transport } = fenceSchema.shape.app.unwrap().shape;
const { whenDown } = fenceSchema.shape.transparent.unwrap().shape;

/** The annotations that only apply to sidecars. Gateways ignore them. */
export const SIDECAR_ANNOTATIONS = {
  inject: z
    .enum(['enabled', 'disabled', 'on', 'off', 'true', 'false'])
    .transform((word) => ['enabled', 'on', 'true'].includes(word))
    .describe('Whether the pod gets a sidecar.'),
  'admit-dns': list.describe('`admit.dns`, comma-separated. Takes the same placeholders as `gateway.cluster`.'),
  'admit-cidrs': list.describe('`admit.cidrs`, comma-separated.'),
  'admit-pods': z
    .string()
    .refine((text) => selectors.safeParse(text).success, { error: 'must be on, off or a label selector' })
    .transform((text) => onOrOff.safeParse(text).data ?? text)
    .describe(
      "A selector for the ring's pods (`admit.pods.selector`). With `on`, the selector uses the same pod labels as the ring's name. With `off`, the fence never queries the API server.",
    ),
  'app-port': ports.describe(
    'Turns on listen mode, in which the fence listens on the gossip port and needs no nftables rules. The value is the port that the app listens on. List one port for each ring.',
  ),
  'admin-port': wholeNumber(65_535).describe('The admin API port, identical across the ring. Default: 9746.'),
  uid: wholeNumber(2 ** 31 - 1).describe("The fence's user ID. Default: 7946."),
  'config-map': objectName.describe('A ConfigMap whose `ringfence.yaml` replaces the generated configuration.'),
  secret: objectName.describe(
    'A Secret to mount at `/etc/ringfence-secret`. TLS uses its tls.crt, tls.key and ca.crt.',
  ),
  'token-secret': objectName.describe('A Secret whose key `token` is `admin.writeToken`.'),
  'cpu-request': cpu.describe('Default: 50m.'),
  'cpu-limit': cpu.describe('Default: none, because throttling delays gossip.'),
  'memory-request': memory.describe('Default: 128Mi.'),
  'memory-limit': memory.describe('Default: 512Mi.'),
  config: z.string().describe("Set by the injector: the fence's configuration."),
  injected: z.string().describe('Set by the injector, so that it can update or remove the sidecar later.'),
  skipped: z.string().describe('Set by the webhook: why there is no sidecar.'),
} as const satisfies Readonly<Record<string, z.ZodType>>;

/** The schema of every annotation, keyed by its name without the prefix. Each schema parses a string. */
export const ANNOTATIONS = {
  fence: onOrOff.describe("`off` skips the pod. `on` overrides its namespace's `off`."),
  cluster: clusterTemplate.describe('Overrides `gateway.cluster`.'),
  port: ports.describe('Overrides `gateway.ports`. Comma-separated.'),
  'extra-ports': ports.describe(
    'Additional gossip ports, comma-separated. Each port gets a separate ring, which is named `port-PORT.RING`.',
  ),
  stage: stage.unwrap().describe('Overrides `stage`.'),
  sends: sends.unwrap().describe('Overrides `app.sends`.'),
  takes: takes.unwrap().describe('Overrides `app.takes`.'),
  transport: transport.unwrap().describe('Overrides `app.transport`.'),
  wire: wire.unwrap().describe('Overrides `wire`.'),
  shield: onOrOff.describe(`Overrides \`shield\` (default: ${shield.def.defaultValue ? 'on' : 'off'}).`),
  quarantine: onOrOff.describe('Overrides `quarantine`.'),
  'when-down': whenDown.unwrap().describe('Overrides `transparent.whenDown`.'),
  'dscp-marks': onOrOff.describe('Overrides `transparent.dscpMarks` (default: on).'),
  'kernel-path': onOrOff.describe('Overrides `transparent.kernelPath` (default: off).'),
  ...SIDECAR_ANNOTATIONS,
} as const satisfies Readonly<Record<string, z.ZodType>>;

type AnnotationName = keyof typeof ANNOTATIONS;

/**
 * The annotations that say whether to fence the pod, which ring it is in, and how its app gossips. If one of them is
 * invalid, the gateway skips the pod, because guessing the value could cut the pod off. All other annotations have a
 * safe default.
 */
const ESSENTIAL_ANNOTATIONS: ReadonlySet<string> = new Set<AnnotationName>([
  ...(['fence', 'cluster', 'port'] as const),
  ...(['sends', 'takes', 'transport', 'wire'] as const),
]);

export type AnnotationValues = { readonly [Key in AnnotationName]?: z.output<(typeof ANNOTATIONS)[Key]> };

/** The merged annotations of a pod and its namespace. */
export interface PodAnnotations {
  readonly values: AnnotationValues;
  /** The error of each invalid annotation. It is printed after the pod's name. */
  readonly errors: ReadonlyMap<string, string>;
}

/**
 * Parses and merges the annotations of a pod and its namespace. The keys must not include Ringfence's prefix, as in
 * `Pod.annotations`. A pod's annotation overrides the namespace's annotation, even an invalid one.
 */
export function parseAnnotations(
  podAnnotations: Readonly<Record<string, string>>,
  namespaceAnnotations: Readonly<Record<string, string>>,
): PodAnnotations {
  const values: Record<string, unknown> = {};
  const errors = new Map<string, string>();
  for (const [name, text] of Object.entries({ ...namespaceAnnotations, ...podAnnotations })) {
    const read = parseAnnotation(name, text);
    if ('value' in read) values[name] = read.value;
    else {
      const where = Object.hasOwn(podAnnotations, name) ? '' : ' on its namespace';
      errors.set(name, `has an invalid annotation${where}: ${ANNOTATION_PREFIX}${name} ${read.fault}`);
    }
  }
  return { values, errors };
}

export function parseAnnotation(name: string, text: string): { readonly value: unknown } | { readonly fault: string } {
  if (!Object.hasOwn(ANNOTATIONS, name)) {
    return { fault: `is unknown; valid annotations: ${Object.keys(ANNOTATIONS).join(', ')}` };
  }
  const read = ANNOTATIONS[name as AnnotationName].safeParse(text, { reportInput: true });
  if (read.success) return { value: read.data };
  const problems = read.error.issues.flatMap(describeIssue);
  return { fault: problems.map(({ message }) => message).join('; ') };
}

export function essentialError({ errors }: PodAnnotations): string | undefined {
  return [...errors].find(([name]) => ESSENTIAL_ANNOTATIONS.has(name))?.[1];
}

export function ringSettingsOf({ values }: PodAnnotations): RingSettings {
  const { stage, wire, shield, quarantine, sends, takes, transport } = values;
  const transparent = {
    whenDown: values['when-down'],
    dscpMarks: values['dscp-marks'],
    kernelPath: values['kernel-path'],
  };
  return { stage, wire, shield, quarantine, app: { sends, takes, transport }, transparent };
}
