/**
 * Predicts from a pod's manifest whether a service mesh intercepts a port, and which setting excludes the port. This is
 * for callers that cannot look inside the pod. A running fence observes its actual connections instead
 * (proxy/transparent/kernel/port-watch.ts).
 */

type Texts = Readonly<Record<string, string>>;

/** The labels and annotations of a pod or a namespace that concern meshes. */
export type MeshSettings = Texts;

interface Mesh {
  readonly name: string;
  /**
   * Whether the pod is in this service mesh. `all` holds the namespace's mesh settings, overridden by the pod's. These
   * include the annotation that the mesh's injector leaves on each pod that it modifies.
   */
  has(all: MeshSettings): boolean;
  /** The annotations that exclude inbound and outbound ports from the mesh. */
  readonly exclusions?: readonly [string, string];
  /** Whether the exclusion annotations also apply when set on a namespace. */
  readonly isInherited?: true;
  /** Whether the proxies of other pods ignore a pod's exclusions, and keep sending mTLS to the excluded port. */
  readonly peersIgnoreExclusions?: true;
}

const MESHES: readonly Mesh[] = [
  {
    name: 'Istio',
    has(all) {
      const ofPod = all['sidecar.istio.io/inject'];
      const ofNamespace = all['istio-injection'];
      const isAsked = ofPod === 'true' || ofNamespace === 'enabled' || 'istio.io/rev' in all;
      return 'sidecar.istio.io/status' in all || (isAsked && ofPod !== 'false' && ofNamespace !== 'disabled');
    },
    exclusions: ['traffic.sidecar.istio.io/excludeInboundPorts', 'traffic.sidecar.istio.io/excludeOutboundPorts'],
    peersIgnoreExclusions: true,
  },
  {
    name: 'Istio ambient',
    has: (all) => all['istio.io/dataplane-mode'] === 'ambient' || all['ambient.istio.io/redirection'] === 'enabled',
  },
  {
    name: 'Linkerd',
    has: (all) => 'linkerd.io/proxy-version' in all || /^(enabled|ingress)$/.test(all['linkerd.io/inject'] ?? ''),
    exclusions: ['config.linkerd.io/skip-inbound-ports', 'config.linkerd.io/skip-outbound-ports'],
    isInherited: true,
  },
  {
    name: 'Kuma',
    has: (all) => 'kuma.io/sidecar-injected' in all || /^(enabled|true)$/.test(all['kuma.io/sidecar-injection'] ?? ''),
    exclusions: ['traffic.kuma.io/exclude-inbound-ports', 'traffic.kuma.io/exclude-outbound-ports'],
  },
  {
    name: 'Consul',
    has: (all) =>
      ('consul.hashicorp.com/connect-inject-status' in all || all['consul.hashicorp.com/connect-inject'] === 'true') &&
      all['consul.hashicorp.com/transparent-proxy'] !== 'false',
    exclusions: [
      'consul.hashicorp.com/transparent-proxy-exclude-inbound-ports',
      'consul.hashicorp.com/transparent-proxy-exclude-outbound-ports',
    ],
  },
];

const MESH_KEY = /^istio-injection$|(^|\.)(istio\.io|linkerd\.io|kuma\.io|consul\.hashicorp\.com)\//;
/**
 * These limits save memory: a gateway caches thousands of pods, and some meshes put a whole manifest in an annotation.
 */
const SETTINGS_MAX = 64;
const VALUE_MAX_LENGTH = 256;

/** Returns the mesh-related labels and annotations, or undefined if there are none. */
export function readMeshSettings(labels: Texts, annotations: Texts): MeshSettings | undefined {
  const found = Object.entries({ ...annotations, ...labels }).filter(([key]) => MESH_KEY.test(key));
  const kept = found.slice(0, SETTINGS_MAX).map(([key, value]) => [key, value.length > VALUE_MAX_LENGTH ? '' : value]);
  return kept.length === 0 ? undefined : Object.fromEntries(kept);
}

export function meshOf(settings: MeshSettings = {}): Mesh | undefined {
  return MESHES.find((mesh) => mesh.has(settings));
}

/**
 * If a service mesh is expected to intercept any of `ports`, describes that conflict and its fix. The text is phrased
 * to follow the pod's name. Otherwise returns undefined.
 */
export function whyMeshTakes(
  ports: readonly number[],
  ofPod: MeshSettings = {},
  ofNamespace: MeshSettings = {},
): string | undefined {
  const all = { ...ofNamespace, ...ofPod };
  const mesh = meshOf(all);
  if (mesh === undefined) return undefined;
  const { name, exclusions, isInherited } = mesh;
  const taken = ports.filter((port) => !exclusions?.every((key) => lists((isInherited ? all : ofPod)[key], port)));
  if (taken.length === 0) return undefined;
  return `is in a service mesh (${name}) that intercepts its gossip port ${taken.join(' and ')}: ${adviceFor(mesh, taken)}`;
}

/** A gateway truncates a pod's whole reason to 500 bytes, so the details are in the manual. */
function adviceFor({ exclusions, peersIgnoreExclusions }: Mesh, ports: readonly number[]): string {
  const manual = 'docs/install/networks.md#service-meshes';
  if (exclusions === undefined) {
    return (
      "this mesh cannot exclude a port. Keep the pod in the mesh, and protect the ring with an AuthorizationPolicy (TCP only) or the app's own cluster label. " +
      'Adding a label in a single rollout splits the ring. ' +
      `Leaving the mesh turns off mTLS and AuthorizationPolicies on all of the pod's ports (${manual})`
    );
  }
  const exclude =
    `exclude the port by adding ${ports.join(',')} and the admin port 9746 to the pod annotations ${exclusions.join(' and ')}. ` +
    "Those ports lose the mesh's mTLS and authorization";
  return peersIgnoreExclusions
    ? `first turn off mTLS for the port, or the ring splits during the rollout (${manual}). Then ${exclude}`
    : exclude;
}

/** Whether `list`, which has ports and ranges such as `80,7000-8000`, includes `port`. */
function lists(list: string | undefined, port: number): boolean {
  return (list ?? '').split(',').some((part) => {
    const [first, last = first] = part.split('-');
    return Number(first) <= port && port <= Number(last);
  });
}
