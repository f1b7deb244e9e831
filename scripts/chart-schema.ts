/** The schema of the chart's values, by which Helm refuses a mistake before anything is installed. */
import * as z from 'zod';
import { STAGES } from '../src/core/policy/stage.ts';
import { RELOADABLE } from '../src/inputs/config/reload.ts';
import { configJsonSchema } from '../src/inputs/config/schema.ts';
import { DURATION_PATTERN } from '../src/inputs/config/units.ts';
import {
  APP_NAME_LABEL,
  COMPONENT_LABEL,
  KNOWN_APPS,
  MEMBER_LABEL,
  NAMES_WITH_SIBLINGS,
  RELEASE_LABEL,
  UNWATCHED_COMPONENT,
} from '../src/modes/gateway/members/known-apps.ts';

const text = z.string().min(1);
/** Kubernetes checks these parts itself. */
const object = z.looseObject({});
const objects = z.array(object);
const labels = z.record(z.string(), z.string());

const WEBHOOK = z.strictObject({
  enabled: z.boolean(),
  // The templates choose the default, which depends on the Kubernetes version and on other values.
  awaitGateway: z.union([z.boolean(), z.literal('auto')]).nullish(),
  // It has no default, for the same reason as the values in WITHOUT_DEFAULTS.
  awaitTimeout: z.string().regex(DURATION_PATTERN).optional(),
  failurePolicy: z.enum(['Fail', 'Ignore']),
  unfit: z.enum(['skip', 'deny']),
  plainContainer: z.boolean(),
  // It has no default, for the same reason as the values in WITHOUT_DEFAULTS.
  netAdmin: z.boolean().optional(),
  admitPods: z.boolean(),
  certManager: z.strictObject({
    enabled: z.boolean(),
    issuerRef: z.strictObject({ name: text, kind: text, group: text }).partial(),
  }),
  replicas: z.int().min(1).max(100),
  port: z.int().min(1_024).max(65_535),
  resources: object,
  nodeSelector: labels,
  tolerations: objects,
  priorityClassName: z.string(),
});

const named = z.looseObject({ name: text });
const nodeTerm = z
  .strictObject({ matchExpressions: objects, matchFields: objects })
  .partial()
  .meta({ minProperties: 1 });
const nodeAffinity = z.strictObject({
  requiredDuringSchedulingIgnoredDuringExecution: z.strictObject({ nodeSelectorTerms: z.array(nodeTerm).min(1) }),
  preferredDuringSchedulingIgnoredDuringExecution: objects,
});

/** A number of nodes, or a percentage. The template rejects unsafe strategies, because it can explain why. */
const nodeCount = z.union([z.int().min(0).max(100_000), z.string().regex(/^(100|\d\d?)%$/)]);
const updateStrategy = z.strictObject({
  type: z.enum(['RollingUpdate', 'OnDelete']),
  rollingUpdate: z.strictObject({ maxSurge: nodeCount, maxUnavailable: nodeCount }).partial(),
});

const serviceAccount = z.strictObject({
  create: z.boolean(),
  // The limit of Kubernetes, less the suffix of the webhook's account.
  name: z
    .string()
    .max(253 - '-webhook'.length)
    .regex(/^([a-z]([a-z0-9.-]*[a-z0-9])?)?$/),
  annotations: labels,
});

/** values.yaml has no default for these: --reuse-values would carry one back to an earlier chart, whose schema refuses it. */
const WITHOUT_DEFAULTS = z.strictObject({
  netnsDir: z.string().regex(/^([/][\w.-]+)+$/),
  updateStrategy: updateStrategy.partial(),
  minReadySeconds: z.int().min(0).max(86_400),
  serviceAccount: serviceAccount.partial(),
  rbac: z.strictObject({ create: z.boolean() }).partial(),
  commonLabels: z.record(z.string(), z.string().regex(/^([A-Za-z0-9]([\w.-]{0,61}[A-Za-z0-9])?)?$/)),
  podLabels: labels,
  podAnnotations: labels,
  affinity: z
    .strictObject({ nodeAffinity: nodeAffinity.partial(), podAffinity: object, podAntiAffinity: object })
    .partial(),
  extraEnv: z.array(z.strictObject({ name: text, value: z.string().optional(), valueFrom: object.optional() })),
  extraVolumes: z.array(named),
  extraVolumeMounts: z.array(named.extend({ mountPath: z.string().regex(/^[/]/) })),
  // As long as the name of a release may be.
  fullnameOverride: z
    .string()
    .max(53)
    .regex(/^([a-z]([a-z0-9-]*[a-z0-9])?)?$/),
  // A parent chart's condition for this one.
  enabled: z.boolean(),
});

const VALUES = z.strictObject({
  webhook: WEBHOOK,
  image: z.strictObject({
    // A host with an optional port and path, but no scheme. It has no default, like the values in WITHOUT_DEFAULTS.
    registry: z
      .string()
      .regex(/^(([\w.-]+|\[[\da-fA-F:]+\])(:\d+)?([/][\w.-]+)*[/]?)?$/)
      .optional(),
    repository: text,
    tag: z.string(),
    digest: z
      .string()
      .regex(/^(sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128})?$/)
      .optional(),
    pullPolicy: z.enum(['Always', 'IfNotPresent', 'Never']),
  }),
  imagePullSecrets: z.array(z.strictObject({ name: text })),
  writeToken: z.strictObject({ secret: z.string(), key: text }),
  resources: object,
  nodeSelector: labels,
  tolerations: objects,
  priorityClassName: z.string().nullish(),
  ...WITHOUT_DEFAULTS.partial().shape,
  podMonitor: z.strictObject({
    enabled: z.boolean(),
    interval: z.string().regex(/^\d+(ms|s|m|h)$/),
    labels,
  }),
  dashboard: z.strictObject({ enabled: z.boolean(), namespace: z.string(), labels, annotations: labels }),
  alerts: z.strictObject({
    enabled: z.boolean(),
    // It has no default in values.yaml, because the schema of an earlier release would reject that in a downgrade.
    set: z.enum(['full', 'short']).optional(),
    kind: z.enum(['ConfigMap', 'PrometheusRule']),
    namespace: z.string(),
    labels,
    // A file name is appended to it, and it stands unquoted in YAML and in a template of Prometheus.
    docsUrl: z.string().regex(/^(https?:[/][/][^\s#?{}]+)?$/),
  }),
  networkPolicy: z.strictObject({
    enabled: z.boolean(),
    from: objects,
    // Like `alerts.set`, these have no defaults in values.yaml.
    defaultDeny: z.boolean().optional(),
    apiServer: z
      .strictObject({ to: objects, ports: z.array(z.int().min(1).max(65_535)) })
      .partial()
      .optional(),
  }),
  // What a chart around this one sets for all of its charts.
  global: object.optional(),
});

const OCTET = String.raw`(25[0-5]|(2[0-4]|1\d|[1-9])?\d)`;
const IPV4_CIDR = String.raw`(${OCTET}\.){3}${OCTET}(/0*([12]?\d|3[0-2]))?`;
const IPV6_CIDR = String.raw`([\da-fA-F]*:){2,}[\da-fA-F.]*(/0*(\d\d?|1[01]\d|12[0-8]))?`;
const REQUIREMENT = String.raw`(![\w./-]+|[\w./-]+( *(==?|!=) *[\w.-]*| +(in|notin) +\([^()]+\))?)`;

/**
 * Helm must accept every value that a gateway accepts. A gateway expands variables, removes surrounding quotes and
 * spaces, and repairs pasted Unicode, so the pattern leaves those cases to it.
 */
function lenientPattern(syntax: string): { readonly pattern: string } {
  return { pattern: String.raw`^["' ]*(${syntax})["' ]*$|\$\{|[^ -~]` };
}

/** Syntax checks for CIDRs and selectors. They do not apply with `enabled: false`, where nothing reads the settings. */
function gatewaySyntax(): object {
  const selector = lenientPattern(`${REQUIREMENT}( *, *${REQUIREMENT})*`);
  const admit = { properties: { cidrs: { items: lenientPattern(`${IPV4_CIDR}|${IPV6_CIDR}`) } } };
  return {
    if: { properties: { enabled: { const: false } }, required: ['enabled'] },
    else: {
      properties: { selector: { ...selector, items: selector }, admit, rings: { items: { properties: { admit } } } },
    },
  };
}

export function renderChartSchema(): string {
  const { properties, ...schema } = z.toJSONSchema(VALUES, { io: 'input' });
  const config = configJsonSchema() as {
    properties: Record<'gateway' | 'log', { properties: Record<string, object> }>;
  };
  const { gateway: settings, log } = config.properties;
  const stage = {
    description: 'The target stage of every ring. With manual, the chart configures no stage.',
    type: 'string',
    enum: [...STAGES, 'auto', 'manual'],
  };
  const gateway = {
    ...settings,
    properties: { enabled: { type: 'boolean' }, ...settings.properties, stage },
    ...gatewaySyntax(),
  };
  return `${JSON.stringify({ ...schema, properties: { gateway, log, ...properties } }, null, 2)}\n`;
}

/** The values that a running gateway takes from its file, which the chart leaves out of the pods' checksum. */
export function renderLiveSettings(): string {
  const lines = RELOADABLE.map((path) => `- ${path.replace('fences.*', 'gateway')}\n`);
  return `# Generated by \`npm run docs\`. Changing these values restarts no gateway, even in an entry of gateway.rings.\n${lines.join('')}`;
}

/** The labels by which a gateway without a selector finds members. The API server asks the webhook about such pods. */
export function renderMemberSelectors(): string {
  const ofApps = KNOWN_APPS.map(({ name, selector }) => (name ? `${APP_NAME_LABEL}=${name},${selector}` : selector));
  const ofSiblings = `${APP_NAME_LABEL} in (${NAMES_WITH_SIBLINGS}),${RELEASE_LABEL},${COMPONENT_LABEL}!=${UNWATCHED_COMPONENT}`;
  const lines = [`${MEMBER_LABEL.key}=${MEMBER_LABEL.value}`, ...ofApps, ofSiblings].map(
    (one) => `- ${JSON.stringify(one)}\n`,
  );
  return `# Generated by \`npm run docs\`. Without gateway.selector, the API server asks the webhook whether these pods should wait for their fences.\n${lines.join('')}`;
}
