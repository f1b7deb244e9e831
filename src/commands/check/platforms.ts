/**
 * The known node platforms. `ringfence check` evaluates nodes against this table, and `npm run docs` writes it into
 * docs/install/platforms.md. No I/O.
 *
 * Unless a row names its source, its evidence is from the collection nyrahul/linux-kernel-configs 76bbb04.
 *
 * The notes under "Other cluster components" on that page are based on these sources:
 *
 * - containerd: `internal/cri/server/sandbox_run.go`
 * - CRI-O: `internal/config/nsmgr`
 * - cri-dockerd: `network/cni/cni.go`
 * - container-selinux: `container.te`
 * - Cilium: `bpf/lib/lxc.h` and `bpf/bpf_sock.c`
 * - Calico: `felix/rules` and `felix/bpf-gpl/connect_balancer.c`
 * - Argo CD: `controller/hook.go`
 */

type Version = readonly number[];

export interface NodeDescription {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** `status.nodeInfo`. */
  readonly info: Readonly<Record<string, string>>;
  /** `spec.providerID`. */
  readonly providerId: string;
}

/** A node matches if it meets every condition that is set. */
interface NodeMatch {
  readonly name?: RegExp;
  readonly label?: readonly [key: string, value: RegExp];
  readonly providerId?: RegExp;
  readonly kubeletVersion?: RegExp;
  readonly osImage?: RegExp;
  readonly osImageBefore?: Version;
  readonly kernelVersion?: RegExp;
  readonly kernelBefore?: Version;
}

export type PlatformEvidence = 'run' | 'run on a kernel with the same modules missing' | 'only read';

type Support =
  | { readonly works: 'yes'; readonly evidence: PlatformEvidence }
  /**
   * `because` is a clause that gives the reason, such as "its kernel configuration has not been checked". The value `as
   * its host` means that the platform has no kernel of its own, so support depends on the host.
   */
  | {
      readonly works: 'no' | 'unknown' | 'as its host';
      readonly because: string;
      readonly evidence?: PlatformEvidence;
    };

export type Platform = Support & {
  readonly name: string;
  readonly match: NodeMatch;
  /** Markdown, for the documentation only. */
  readonly notes?: string;
};

/** The oldest kernel that test/long/kernels.test.ts runs. */
const OLDEST_TESTED_KERNEL: Version = [5, 10];

const SAME_MODULES: PlatformEvidence = 'run on a kernel with the same modules missing';
const TALOS_POD_SECURITY =
  'Talos enforces the Pod Security level `baseline` by default, so label the namespace as `privileged`.';
const SIDECAR_OPTION = '[sidecars need an option](sidecars.md#linux-before-517)';
const LACKS_OBJREF = 'its kernel lacks `nft_objref`';
const SHARES_KERNEL = 'it uses the kernel of the machine or VM that it runs on';

const OLD_KERNEL: Platform = {
  name: 'Linux before 5.10',
  match: { kernelBefore: OLDEST_TESTED_KERNEL },
  works: 'unknown',
  because: 'no kernel that old has been tested',
  notes: 'This includes RHEL 8 and OpenShift 4.12.',
};

const ANY_OTHER: Platform = {
  name: 'Any other node image',
  match: {},
  works: 'unknown',
  because: 'its kernel configuration has not been checked',
};

/**
 * The first matching row applies. With kind, k3d and minikube, `osImage` describes the node's container and says
 * nothing about the kernel. Rows therefore match on `kernelVersion` wherever the version string identifies the kernel's
 * vendor.
 */
export const PLATFORMS: readonly Platform[] = [
  {
    name: 'GKE Autopilot',
    match: { name: /^gk3-/ },
    works: 'no',
    because: "it rejects the gateway's capabilities and hostPath volumes",
    evidence: 'only read',
    // Source: GKE's documentation on Autopilot security
  },
  {
    name: 'GKE with Container-Optimized OS before Linux 6.1',
    match: { osImage: /^Container-Optimized OS/, kernelBefore: [6, 1] },
    works: 'unknown',
    because: 'builds with Linux 5.4 and 5.10 lack `nf_tables`, and those with 5.15 have not been checked',
    evidence: 'only read',
  },
  {
    name: 'GKE with Container-Optimized OS',
    match: { osImage: /^Container-Optimized OS/ },
    works: 'yes',
    evidence: SAME_MODULES,
    notes: 'The kernel lacks the `nft_fib_*` modules. No kernel configuration newer than Linux 6.1.85 was found.',
  },
  {
    name: 'GKE with Ubuntu',
    match: { kernelVersion: /^[\d.]+-\d+-gke\b/ },
    works: 'yes',
    evidence: 'only read',
    notes: `On Linux 5.15, ${SIDECAR_OPTION}.`,
    // Source: the collection, which has Ubuntu's `gcp` kernels but not its `gke` kernels
  },
  {
    name: 'EKS Fargate',
    match: { label: ['eks.amazonaws.com/compute-type', /^fargate$/] },
    works: 'no',
    because: 'it does not run DaemonSets',
    evidence: 'only read',
    // Source: other charts' node affinities
  },
  {
    name: 'EKS with Amazon Linux 2',
    match: { kernelVersion: /\.amzn2\./ },
    works: 'yes',
    evidence: 'only read',
    notes: `On its Linux 5.10, ${SIDECAR_OPTION}.`,
  },
  {
    name: 'EKS with Amazon Linux 2023',
    match: { kernelVersion: /\.amzn2023\./ },
    works: 'yes',
    evidence: 'only read',
  },
  {
    name: 'EKS with Bottlerocket',
    match: { osImage: /^Bottlerocket/ },
    works: 'yes',
    evidence: 'only read',
    notes: "Only the kernel's configuration was checked, not the SELinux policy.",
    // Source: bottlerocket-kernel-kit 068c7b4 (Linux 6.12)
  },
  {
    name: 'AKS or Azure VMs with Ubuntu',
    match: { kernelVersion: /^[\d.]+-\d+-azure\b/ },
    works: 'yes',
    evidence: 'only read',
    notes: `On Ubuntu 22.04 (Linux 5.15), ${SIDECAR_OPTION}.`,
  },
  {
    name: 'AKS with Azure Linux 2 (CBL-Mariner)',
    match: { kernelVersion: /\.cm2\b/ },
    works: 'no',
    because: LACKS_OBJREF,
    evidence: 'only read',
  },
  {
    name: 'AKS with Azure Linux 3',
    match: { kernelVersion: /\.azl3\b/ },
    works: 'yes',
    evidence: SAME_MODULES,
    notes: 'Lacks `nft_socket` and `nft_fib_inet` on amd64.',
    // Source: microsoft/azurelinux: `SPECS/kernel/config`
  },
  {
    name: 'Virtual Kubelet',
    match: { label: ['type', /^virtual-kubelet$/] },
    works: 'no',
    because: 'a virtual node cannot run a gateway',
    evidence: 'only read',
    // Source: other charts' node affinities
  },
  {
    name: 'OpenShift (RHCOS) or RHEL 9',
    match: { kernelVersion: /\.el9(_\d+)?\./ },
    works: 'yes',
    evidence: 'only read',
    notes:
      'See [the SCCs](#other-cluster-components). The kernel is Linux 5.14, so [sidecars may need an option](sidecars.md#linux-before-517).',
    // Source: the collection (RHEL 9.2)
  },
  {
    name: 'Flatcar',
    match: { kernelVersion: /-flatcar\b/ },
    works: 'no',
    because: 'its kernel lacks `nft_tproxy`',
    evidence: 'only read',
    // Source: flatcar/scripts (stable 4593)
  },
  {
    name: 'Photon OS before Linux 6.2',
    match: { kernelVersion: /\.ph\d+\b/, kernelBefore: [6, 2] },
    works: 'no',
    because: LACKS_OBJREF,
    evidence: 'only read',
    // Source: the collection (Photon OS 4 with Linux 5.10.61, and 5 with 6.1.10)
  },
  {
    name: 'Talos before 1.7',
    match: { kernelVersion: /-talos\b/, osImage: /^Talos/, osImageBefore: [1, 7] },
    works: 'no',
    because: 'its kernel lacks `nft_tproxy`',
    evidence: 'only read',
    // Source: siderolabs/pkgs: `kernel/build/config-amd64`
  },
  {
    name: 'Talos 1.7 to 1.13.7',
    match: { kernelVersion: /-talos\b/, osImage: /^Talos/, osImageBefore: [1, 13, 8] },
    works: 'yes',
    evidence: SAME_MODULES,
    notes: `Lacks \`nft_socket\`. ${TALOS_POD_SECURITY}`,
    // Source: siderolabs/pkgs: `kernel/build/config-amd64`
  },
  {
    name: 'Talos 1.13.8 or later',
    match: { kernelVersion: /-talos\b/, osImage: /^Talos/ },
    works: 'yes',
    evidence: 'only read',
    notes: TALOS_POD_SECURITY,
    // Source: siderolabs/pkgs: `kernel/build/config-amd64`
  },
  {
    name: 'Debian',
    match: { kernelVersion: /^[\d.]+(-\d+|\+deb[\d+]+)-(cloud-)?(amd64|arm64)\b/ },
    works: 'yes',
    evidence: 'run',
    notes: `Debian 11, 12 and 13 (Linux 5.10, 6.1 and 6.12). On Debian 11, ${SIDECAR_OPTION}.`,
    // Source: `npm run ci:long -- kernels`
  },
  {
    name: 'Ubuntu',
    match: { kernelVersion: /^[\d.]+-\d+-(generic|aws|gcp)\b/ },
    works: 'yes',
    evidence: 'only read',
    notes: `22.04 and 24.04, with a \`generic\`, \`aws\` or \`gcp\` kernel. On Linux 5.15, ${SIDECAR_OPTION}.`,
  },
  {
    name: 'Docker Desktop with a LinuxKit kernel (macOS)',
    match: { kernelVersion: /-linuxkit\b/ },
    works: 'unknown',
    because:
      "Docker Desktop's kernel configuration is only partly known. Upstream LinuxKit lacks `nft_numgen`, which a fence needs to start at `observe`",
    evidence: 'only read',
    // Source: linuxkit/linuxkit 3bf33c3
  },
  {
    name: 'WSL2 before Linux 6.6',
    match: { kernelVersion: /-microsoft-standard-WSL2\b/, kernelBefore: [6, 6] },
    works: 'unknown',
    because: 'its kernel configuration has not been checked',
    notes: '`wsl --update` installs a newer kernel.',
  },
  {
    name: 'WSL2, or Docker Desktop on it (Windows)',
    match: { kernelVersion: /-microsoft-standard-WSL2\b/ },
    works: 'yes',
    evidence: SAME_MODULES,
    notes: 'Lacks `nft_socket`. Older builds also lack `nft_fib_inet`.',
    // Source: microsoft/WSL2-Linux-Kernel 0349083
  },
  {
    name: 'k3s or k3d',
    match: { kubeletVersion: /\+k3s/ },
    works: 'as its host',
    because: SHARES_KERNEL,
    evidence: 'only read',
    notes: "The chart's default directories match those of k3s. See also [k3d](#other-cluster-components).",
    // Source: k3s: `install.sh`; k3d 46f3480d
  },
  {
    name: 'kind',
    match: { providerId: /^kind:/ },
    works: 'as its host',
    because: SHARES_KERNEL,
    evidence: 'only read',
    notes: 'Its nodes report Debian or Ubuntu as their OS image, but that does not identify the kernel.',
    // Source: published output of `kubectl get nodes -o wide`
  },
  {
    name: 'minikube',
    match: { label: ['minikube.k8s.io/name', /./] },
    works: 'as its host',
    because: SHARES_KERNEL,
    evidence: 'only read',
    notes:
      "The kernel of minikube's own VM has not been checked. With the Docker runtime, [set `netnsDir`](#other-cluster-components).",
    // Source: published output of `kubectl get nodes -o wide`
  },
  OLD_KERNEL,
  ANY_OTHER,
];

/**
 * Returns the entry in PLATFORMS for a Linux node. If the platform works but the node's kernel is older than any that
 * was tested, returns OLD_KERNEL instead.
 */
export function platformOf(node: NodeDescription): Platform {
  const platform = PLATFORMS.find(({ match }) => isMatch(node, match)) ?? ANY_OTHER;
  return platform.works === 'yes' && isMatch(node, OLD_KERNEL.match) ? OLD_KERNEL : platform;
}

function isMatch({ name, labels, info, providerId }: NodeDescription, match: NodeMatch): boolean {
  const { osImage = '', kernelVersion = '', kubeletVersion = '' } = info;
  return [
    match.name?.test(name),
    match.label?.[1].test(labels[match.label[0]] ?? ''),
    match.providerId?.test(providerId),
    match.kubeletVersion?.test(kubeletVersion),
    match.osImage?.test(osImage),
    match.osImageBefore && isBefore(osImage, match.osImageBefore),
    match.kernelVersion?.test(kernelVersion),
    match.kernelBefore && isBefore(kernelVersion, match.kernelBefore),
  ].every((isMet) => isMet !== false);
}

/** Whether the first version number in `text` is lower than `version`. False if `text` has none. */
function isBefore(text: string, version: Version): boolean {
  const found = /\d+(\.\d+)+/.exec(text)?.[0].split('.').map(Number);
  if (found === undefined) return false;
  const difference = version.map((part, i) => (found[i] ?? 0) - part).find((one) => one !== 0);
  return (difference ?? 0) < 0;
}
