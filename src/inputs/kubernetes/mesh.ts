/**
 * What a pod's manifest says about a service mesh, and which setting frees a port from that mesh. This is a forecast for those who cannot look into the
 * pod. A running fence goes by what happens to its connections (proxy/transparent/kernel/port-watch.ts).
 */

type Texts = Readonly<Record<string, string>>;

/** The labels and annotations of a pod or a namespace that concern meshes. */
export type MeshSettings = Texts;

interface Mesh {
  readonly name: string;
  /** `all` has the pod's settings over those of its namespace. A mesh's injector leaves an annotation on the pods that it has changed. */
  has(all: MeshSettings): boolean;
  /** The annotations that list the inbound and the outbound ports which the mesh leaves alone. */
  readonly exclusions?: readonly [string, string];
  /** Whether those annotations count on a namespace too. */
  readonly isInherited?: true;
}

const MESHES: readonly Mesh[] = [
  {
    name: 'Istio',
    has(all) {
      const [ofPod, ofNamespace] = [all['sidecar.istio.io/inject'], all['istio-injection']];
      const isAsked = ofPod === 'true' || ofNamespace === 'enabled' || 'istio.io/rev' in all;
      return 'sidecar.istio.io/status' in all || (isAsked && ofPod !== 'false' && ofNamespace !== 'disabled');
    },
    exclusions: ['traffic.sidecar.istio.io/excludeInboundPorts', 'traffic.sidecar.istio.io/excludeOutboundPorts'],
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
/** A gateway keeps thousands of pods, and some meshes put a whole manifest into an annotation. */
const SETTINGS_MAX = 64;
const VALUE_MAX_LENGTH = 256;

/** Undefined where there are none. */
export function readMeshSettings(labels: Texts, annotations: Texts): MeshSettings | undefined {
  const found = Object.entries({ ...annotations, ...labels }).filter(([key]) => MESH_KEY.test(key));
  const kept = found.slice(0, SETTINGS_MAX).map(([key, value]) => [key, value.length > VALUE_MAX_LENGTH ? '' : value]);
  return kept.length === 0 ? undefined : Object.fromEntries(kept);
}

export function meshOf(settings: MeshSettings = {}): Mesh | undefined {
  return MESHES.find((mesh) => mesh.has(settings));
}

/** Words that follow the pod's name and end with the remedy. Undefined where no mesh is expected to take one of `ports`. */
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
  const remedy = exclusions
    ? `exclude the port from the mesh, by adding ${taken.join(',')} and the admin port 9746 to the pod's annotations ${exclusions.join(' and ')}`
    : 'this mesh cannot exclude a port, so label the pod istio.io/dataplane-mode: none';
  return `is in a mesh (${name}) that takes its gossip port ${taken.join(' and ')}: ${remedy}`;
}

/** `list` has ports and ranges, such as `80,7000-8000`. */
function lists(list: string | undefined, port: number): boolean {
  return (list ?? '').split(',').some((part) => {
    const [first, last = first] = part.split('-');
    return Number(first) <= port && port <= Number(last);
  });
}
