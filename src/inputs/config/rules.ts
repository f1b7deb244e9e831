/** Checks that involve several settings. A file can be invalid even though each field matches the schema. */

import { type LabelModes, whyNotObserve } from '../../core/policy/stage.ts';
import { isWildcard } from '../../proxy/addresses.ts';
import { findClash } from '../../proxy/transparent/kernel/rules.ts';
import { ofSamples } from './gateway.ts';
import type { Path, Problem } from './problem.ts';
import type { ConfigFile, FenceFile } from './schema.ts';
import { parseEndpoint } from './units.ts';

type Report = (message: string, ...path: Path) => void;

/** Istio's sidecar runs under this user ID, and Istio's rules let this user's traffic bypass all interception. */
const ISTIO_UID = 1337;

/** Returns all problems of a file that matches the schema. */
export function findProblems(file: ConfigFile): Problem[] {
  const problems: Problem[] = [];
  const report: Report = (message, ...path) => problems.push({ path, message });
  const addAll = (found: readonly Problem[], ...place: Path) =>
    problems.push(...found.map(({ path, message }) => ({ path: [...place, ...path], message })));
  if (file.fences.length === 0 && file.gateway === undefined) report('is missing', 'fences');
  if (file.fences.length > 0 && file.gateway !== undefined) {
    report('fences and gateway cannot both be set: a process runs either the listed fences or a gateway', 'gateway');
  }
  for (const [i, fence] of file.fences.entries()) addAll(findFenceProblems(fence), 'fences', i);
  if (file.gateway !== undefined) addAll(ofSamples(file.gateway, findFenceProblems), 'gateway');
  for (const [i, fence] of file.fences.entries()) checkAgainstEarlier(fence, file.fences.slice(0, i), i, report);
  checkAdminPort(file, report);
  return problems;
}

/** Returns the problems of a single fence. The paths are relative to the fence. */
export function findFenceProblems(fence: FenceFile): Problem[] {
  const problems: Problem[] = [];
  const report: Report = (message, ...path) => problems.push({ path, message });
  checkMode(fence, report);
  checkStage(fence, report);
  if (fence.quarantine && fence.limits.inspectBytesPerSecond === 0) {
    const why = 'needs inspection to detect foreign members, but limits.inspectBytesPerSecond: 0 turns inspection off';
    report(why, 'quarantine');
  }
  checkEncryption(fence, report);
  checkTls(fence, report);
  if (fence.local.cidrs.length > 0) report(LOCAL_WHY, 'local', 'cidrs');
  if (fence.local.file !== '') report(LOCAL_WHY, 'local', 'file');
  return problems;
}

/** The setting is rejected rather than ignored, so that nobody assumes that it works. */
const LOCAL_WHY = 'has no effect: to configure a gateway, replace the fences section with gateway';

function checkMode({ transparent, listen, app, engine }: FenceFile, report: Report): void {
  if (transparent !== undefined && listen !== undefined) {
    report('listen and transparent cannot both be set: remove one', 'listen');
  } else if (transparent !== undefined) {
    if (app.address !== '') {
      report("applies only to listen mode: a transparent fence uses the app's own address", 'app', 'address');
    }
    if (engine === 'portable') {
      report(
        'transparent mode does not support engine: portable. Remove this setting, or switch to listen mode',
        'engine',
      );
    }
    if ([transparent.port, ...transparent.peerPorts].includes(transparent.proxyPort)) {
      report(
        'must differ from the gossip ports, because gossip is redirected to this port',
        'transparent',
        'proxyPort',
      );
    }
    if (transparent.uid === ISTIO_UID) {
      const why = `${ISTIO_UID} is the uid of Istio's proxy, whose traffic is not intercepted: give the fence its own uid`;
      report(why, 'transparent', 'uid');
    }
  } else if (listen === undefined) {
    report('one of listen and transparent must be set');
  } else if (app.address === '') {
    report('listen needs app.address, the address and port where the app itself listens', 'app', 'address');
  } else if (isOwnApp(listen, app.address)) {
    report('must differ from the address that the fence listens on', 'app', 'address');
  }
}

/** Whether a fence that listens at `listen` would forward to itself. */
function isOwnApp(listen: string, app: string): boolean {
  const fence = parseEndpoint(listen);
  const target = parseEndpoint(app);
  if (fence === undefined || target === undefined || fence.port !== target.port) return false;
  return fence.address === target.address || (isWildcard(fence.address) && /^(127\.|::1$)/.test(target.address));
}

/** Explains why a fence in listen mode cannot go beyond `accept` if its app sends no cluster label. */
export const LISTEN_CEILING_WHY =
  'listen mode cannot label outbound gossip, so an app that sends no cluster label (app.sends: none) would be cut off above accept; use transparent mode for higher stages';

function checkStage(fence: FenceFile, report: Report): void {
  const { stage, listen } = fence;
  const { sends, takes, wire } = labelModesOf(fence);
  if (listen !== undefined && sends === 'none' && (stage === 'label' || stage === 'enforce')) {
    report(`${stage} is not possible: ${LISTEN_CEILING_WHY}`, 'stage');
  }
  const why = stage === 'observe' ? whyNotObserve({ sends, takes, wire }) : undefined;
  if (why !== undefined) report(`${why}; start at accept`, 'stage');
}

function checkEncryption({ encryption: { keyFiles, reseal } }: FenceFile, report: Report): void {
  if (reseal === 'on' && keyFiles.length === 0) {
    report('needs the gossip keys: list their files in keyFiles', 'encryption', 'reseal');
  }
  keyFiles.forEach((file, i) => {
    if (keyFiles.indexOf(file) !== i) report('this file is listed twice', 'encryption', 'keyFiles', i);
  });
}

/** A TLS transport requires all certificate settings. With any other transport they would have no effect. */
function checkTls({ app: { transport }, tls }: FenceFile, report: Report): void {
  if (!transport.endsWith('-tls')) {
    for (const key of ['certFile', 'keyFile', 'caFile', 'serverName'] as const) {
      if (tls[key] === '') continue;
      report(
        `applies only to app.transport dskit-tls or alertmanager-tls; ${transport} does not terminate TLS`,
        'tls',
        key,
      );
    }
    return;
  }
  const need = (key: 'certFile' | 'keyFile' | 'caFile', why: string) => {
    if (tls[key] === '') report(`is missing: ${why}`, 'tls', key);
  };
  need('certFile', `app.transport ${transport} needs it to terminate TLS`);
  need('keyFile', `app.transport ${transport} needs it to terminate TLS`);
  if (tls.clientAuth) need('caFile', 'clientAuth needs it to verify certificates');
  else if (tls.verifyServer !== 'none')
    need('caFile', `verifyServer: ${tls.verifyServer} needs it to verify certificates`);
}

function checkAgainstEarlier(fence: FenceFile, earlier: readonly FenceFile[], i: number, report: Report): void {
  if (earlier.some(({ name }) => name === fence.name)) {
    report(`a fence named ${fence.name} is already defined`, 'fences', i, 'name');
  }
  if (fence.listen !== undefined && earlier.some(({ listen }) => listen === fence.listen)) {
    report(`another fence listens on ${fence.listen}`, 'fences', i, 'listen');
  }
  for (const { path, message } of findNamespaceProblems(fence, earlier)) report(message, 'fences', i, ...path);
}

/**
 * Returns the problems that prevent a transparent fence from sharing a network namespace, a process and an nftables
 * table with `others`. Each problem's `path` is relative to the fence's section of the configuration.
 */
export function findNamespaceProblems({ transparent: own }: FenceFile, others: readonly FenceFile[]): Problem[] {
  const taken = others.flatMap(({ name, transparent }) => (transparent ? [{ ...transparent, fence: name }] : []));
  const [first] = taken;
  if (own === undefined || first === undefined) return [];
  const problems: Problem[] = [];
  const report: Report = (message, ...path) => problems.push({ path: ['transparent', ...path], message });
  const clash = findClash(own, taken);
  if (clash !== undefined) report(clash.why, clash.setting);
  if (own.uid !== first.uid) {
    report(
      `must be ${first.uid}, as for the fence ${first.fence}, because both share one process and one nftables table`,
      'uid',
    );
  }
  if ((own.host === undefined) !== (first.host === undefined)) {
    report(
      `must be set for both this fence and the fence ${first.fence}, or for neither, because they share one nftables table`,
      'host',
    );
  }
  return problems;
}

/**
 * Rejects an admin port that gossip also uses. Either the admin API would take the port away from the fence, or the
 * fence would intercept the port and make the admin API unreachable.
 */
function checkAdminPort({ fences, admin }: ConfigFile, report: Report): void {
  const own = parseEndpoint(admin.address);
  if (own === undefined || own.port === 0) return;
  const clash = fences.find(({ listen, transparent }) => {
    if (transparent !== undefined) {
      return [transparent.port, transparent.proxyPort, ...transparent.peerPorts].includes(own.port);
    }
    const other = parseEndpoint(listen ?? '');
    if (other === undefined || other.port !== own.port) return false;
    return [own.address, other.address].some(isWildcard) || own.address === other.address;
  });
  if (clash !== undefined) report(`port ${own.port} is already used by the fence ${clash.name}`, 'admin', 'address');
}

/** The configured modes apply until the fence detects other values in its app's traffic. */
export function labelModesOf({ app: { sends = 'none', takes = 'none' }, wire = 'none' }: FenceFile): LabelModes {
  return { sends, takes, wire };
}
