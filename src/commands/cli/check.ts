/**
 * `ringfence check`: reports which rings in a cluster are merged, split or unprotected, and whether gateways could run
 * there.
 */

import { relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { every, SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import { type Block, paragraph } from '../../base/terminal/layout.ts';
import { print } from '../../base/terminal/print.ts';
import { styleOf } from '../../base/terminal/style.ts';
import { count, padded, type Tone, toned, widthOf } from '../../base/terminal/text.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { parseConfig } from '../../inputs/config/load.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import { needsAttention } from '../../report/page/signal-text.ts';
import type { CheckVerdict } from '../../report/verdict/decide.ts';
import { type CheckProgress, type CheckReport, checkCluster } from '../check/check.ts';
import { connect, PROXY_URL } from '../check/connection.ts';
import type { CheckFinding } from '../check/finding.ts';
import { type GatewayFit, TAGGED_IMAGE } from '../check/gateway-fit.ts';
import type { Removal } from '../check/gone-gateways.ts';
import { kubectlForwarder } from '../check/port-forward.ts';
import { someOf } from '../check/some-of.ts';
import type { Target } from '../check/target.ts';
import type { RingCheck } from '../check/verdict.ts';
import { signalTexts } from './client/signals.ts';
import { expectGateway, readGatewayFile } from './config.ts';

export interface CheckFlags extends Target {
  readonly config?: string;
  readonly namespace?: readonly string[];
  readonly allNamespaces?: boolean;
  readonly json?: boolean;
}

/** `deploy/chart` is next to `dist`, both in a checkout and in the installed package. */
const CHART = new URL(import.meta.url.endsWith('.ts') ? '../../../deploy/chart' : '../deploy/chart', import.meta.url);

/** The worst ring determines the exit code. Exit code 1 means that the check itself failed. */
const OUTCOMES: Readonly<Record<CheckVerdict, { readonly words: string; readonly tone: Tone; readonly exit: number }>> =
  {
    cut_off: { words: 'CUT OFF', tone: 'bad', exit: 2 },
    merged: { words: 'MERGED', tone: 'bad', exit: 2 },
    split: { words: 'SPLIT', tone: 'bad', exit: 2 },
    partition_without_owner: { words: 'NO OWNER', tone: 'bad', exit: 2 },
    dead_instance: { words: 'DEAD INSTANCE', tone: 'bad', exit: 2 },
    gateways_gone: { words: 'GATEWAYS GONE', tone: 'bad', exit: 2 },
    no_label: { words: 'NO LABEL', tone: 'warn', exit: 3 },
    verification_off: { words: 'NOT VERIFIED', tone: 'warn', exit: 3 },
    shared_label: { words: 'SHARED LABEL', tone: 'warn', exit: 3 },
    unknown: { words: 'UNKNOWN', tone: 'warn', exit: 4 },
    no_gossip: { words: 'no gossip', tone: 'dim', exit: EXIT.ok },
    well: { words: 'healthy', tone: 'good', exit: EXIT.ok },
  };

const FIT_SENTENCES: Readonly<Record<GatewayFit['fit'], string>> = {
  installed: 'Gateways are installed. For more detail, run: kubectl get gossiprings -A',
  yes: 'Gateways could run on this cluster.',
  partly: 'Gateways could run on this cluster, but would not protect every member.',
  no: 'Gateways would not protect any member on this cluster.',
  unknown: 'It is not known whether gateways could run on this cluster.',
};

/** Progress is redrawn in place on a terminal, and appended as new lines otherwise. */
const PROGRESS_MS = { redrawn: 200, appended: 5_000 } as const;

/**
 * Rejects with a CliError: exit code 64 for an invalid namespace, 78 for an invalid file, or 1 if the cluster cannot be
 * read.
 */
export async function check(flags: CheckFlags): Promise<number> {
  const gateway = settingsOf(flags);
  // By default, a signal would terminate the process without running the exit handlers that stop kubectl.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(signal, () => process.exit(EXIT.failure));
  const { api, context } = await connect(flags);
  const { onProgress, end } = showProgress();
  const report = await checkCluster({
    api,
    forwarder: kubectlForwarder(flags, SYSTEM_CLOCK),
    clock: SYSTEM_CLOCK,
    gateway,
    target: flags,
    chart: chartFolder(),
    onProgress,
  })
    .catch(explain)
    .finally(end);
  if (flags.json === true)
    process.stdout.write(`${JSON.stringify({ context: context ?? null, ...report }, null, 2)}\n`);
  else print(formatReport(report, context));
  const { exit } = OUTCOMES[report.rings[0]?.verdict ?? 'unknown'];
  return exit === EXIT.ok && report.unchecked.length > 0 ? OUTCOMES.unknown.exit : exit;
}

function chartFolder(): string {
  const folder = fileURLToPath(CHART);
  return relative('.', folder) === 'deploy/chart' ? 'deploy/chart' : folder;
}

export function defaultSettings(): GatewayFile {
  return expectGateway('defaults', parseConfig('gateway: {}', 'defaults', {}));
}

function settingsOf({ config, namespace, allNamespaces }: CheckFlags): GatewayFile {
  const wrong = namespace?.find((name) => !/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(name));
  if (wrong !== undefined) {
    const what = `"${oneLine(wrong)}" is not a valid namespace name; to check several namespaces, repeat --namespace`;
    throw new CliError(EXIT.usage, [`ringfence: check: ${what}`]);
  }
  const gateway = config === undefined ? defaultSettings() : readGatewayFile(config);
  // As in kubectl, -A overrides -n.
  if (allNamespaces === true) return { ...gateway, namespaces: [] };
  return namespace === undefined ? gateway : { ...gateway, namespaces: [...namespace] };
}

function explain(error: unknown): never {
  if (!(error instanceof ApiError)) throw error;
  const why =
    error.status === 403
      ? 'you lack the RBAC permission to list pods. Use --namespace to select namespaces that you can read'
      : `the pods cannot be listed: ${error.message.replace(PROXY_URL, "the API server's ")}`;
  throw new CliError(EXIT.failure, [`ringfence: check: ${oneLine(why)}`], { cause: error });
}

function progressText(progress: CheckProgress | undefined): string {
  if (progress === undefined) return 'Listing the pods';
  if (progress.step === 'search') return `Searched ${count(progress.done, 'pod')} for other members`;
  if (progress.step === 'members') return `Queried ${progress.done} of ${count(progress.total, 'pod')}`;
  return `Read the hash rings of ${progress.done} of ${count(progress.total, 'ring')}`;
}

function showProgress(): { onProgress(progress: CheckProgress): void; end(): void } {
  const { canRedraw } = styleOf(process.stderr);
  const erase = canRedraw ? '\r\x1b[K' : '';
  let shown: CheckProgress | undefined;
  const stop = every(SYSTEM_CLOCK, canRedraw ? PROGRESS_MS.redrawn : PROGRESS_MS.appended, () =>
    process.stderr.write(canRedraw ? `${erase}${progressText(shown)}` : `${progressText(shown)}\n`),
  );
  return {
    onProgress(progress) {
      // The search runs beside the queries, and the line must not alternate between them.
      const isQuerying = shown?.step === 'members' && shown.done < shown.total;
      if (progress.step !== 'search' || !isQuerying) shown = progress;
    },
    end() {
      stop();
      process.stderr.write(erase);
    },
  };
}

const item = (text: string): Block => paragraph('  - ', text);

const UNCHECKED_HEAD = 'These pods look like members, and could not be checked:';

const UNCHECKED_HINT = `To exclude an app that you do not want to fence, annotate its pods with ${ANNOTATION_PREFIX}fence=off, or use --namespace.`;

const STRAYS_HEAD =
  'These pods declare a gossip port that is not part of any checked ring. Those ports do not affect the result:';

const OFF = 'Ringfence is off, so no fence protects these rings. To turn it on, run: kubectl ringfence on';

const OPTIONAL_GATEWAYS = 'Every ring has its own cluster label, so the gateways are optional.';

function findingLines({ text, commands = [] }: CheckFinding): Block[] {
  return [item(text), ...commands.map((line) => ['    ', toned('command', line)])];
}

function signalLines({ signals, findings }: RingCheck): Block[] {
  const texts = signalTexts(signals, { shown: findings.map(({ text }) => text).join(' ') });
  const failing = signals.filter(needsAttention).length;
  return texts.map((text, i) => paragraph('  - ', [i < failing ? 'Signal ' : 'Signals: ', text]));
}

export function formatReport(report: CheckReport, context: string | undefined): Block[] {
  const { rings, unchecked, strays, unread, removal } = report;
  const verdictWidth = Math.max(...rings.map(({ verdict }) => OUTCOMES[verdict].words.length));
  const nameWidth = Math.max(...rings.map(({ ring }) => widthOf(ring)));
  const ringLines = (ring: RingCheck) => {
    const { words, tone } = OUTCOMES[ring.verdict];
    const head = [padded(toned(tone, words), verdictWidth), '  ', padded(toned('strong', ring.ring), nameWidth), '  '];
    const notes = ring.notes.map((note) => item(`Note: ${note}`));
    return [paragraph(head, factsOf(ring)), ...ring.findings.flatMap(findingLines), ...signalLines(ring), ...notes];
  };
  const harmless = strays.filter((text) => !unchecked.includes(text));
  const isHarmed = rings.some(({ mergedWith, parts }) => mergedWith.length + parts.length > 0);
  return [
    headlineOf(report, context === undefined ? '' : ` in ${context}`),
    ...(rings.length === 0 ? [] : ['', ...rings.flatMap(ringLines)]),
    ...scopeLines(report),
    ...(unchecked.length === 0 ? [] : ['', UNCHECKED_HEAD, ...unchecked.map(item)]),
    ...(harmless.length < strays.length ? [UNCHECKED_HINT] : []),
    ...(harmless.length === 0 ? [] : ['', STRAYS_HEAD, ...harmless.map(item)]),
    ...(unread.length === 0 ? [] : ['', ...unread]),
    ...(isHarmed ? ['', 'docs/start/check.md explains what to do about each verdict.'] : []),
    '',
    ...(removal === null ? gatewayLines(report) : removalLines(removal)),
  ];
}

/** Returns the lines that tell the user what was not checked for the rings that passed. */
function scopeLines({ rings, gateway, isOff }: CheckReport): Block[] {
  const passed = rings.filter(({ verdict }) => verdict === 'well');
  if (passed.length === 0) return [];
  // A ring has a stage only if its GossipRing was read and gateways fence all of its members.
  const unguarded = passed.filter(({ stage, members }) => stage === null && members > 1).map(({ ring }) => ring);
  const ports =
    gateway.fit === 'installed' && !isOff
      ? `Blocked gossip ports cannot be ruled out in ${someOf(unguarded)}. To detect blocked ports, the check needs to read the ring's GossipRing, and gateways must fence every member.`
      : `${isOff ? 'While Ringfence is off' : 'Without gateways'}, the check does not test for blocked gossip ports in ${someOf(unguarded)}. This needs no action.`;
  return [
    '',
    'Only gossip and hash rings were checked, not whether the apps work.',
    ...(unguarded.length > 0 ? [ports] : []),
  ];
}

function removalLines({ notes, command }: Removal): Block[] {
  return [
    toned('strong', 'Reinstall the gateways, or remove any nftables rules that they have left with this command:'),
    ['  ', toned('command', command)],
    ...notes.map(item),
  ];
}

function gatewayLines({ rings, unchecked, gateway, pendingGateways, isOff }: CheckReport): Block[] {
  if (isOff && gateway.fit === 'installed') return [toned('strong', OFF)];
  // A ring without fences is healthy only if its members verify a cluster label.
  const areAllLabelled = rings.every(({ verdict, stage }) => verdict === 'well' && stage === null);
  const isProtected = rings.length > 0 && areAllLabelled && unchecked.length === 0;
  if (isProtected && gateway.fit !== 'installed' && pendingGateways.length === 0) return [OPTIONAL_GATEWAYS];
  const waiting = `Gateways are installed, but cannot start on ${count(pendingGateways.length, 'node')}.`;
  return [
    toned('strong', pendingGateways.length > 0 ? waiting : FIT_SENTENCES[gateway.fit]),
    ...[...pendingGateways.map(({ text }) => text), ...gateway.obstacles, ...gateway.notes].map(item),
    ...(gateway.install === null
      ? []
      : [
          `To install the gateways, which then protect every selected ring, ${gateway.loadsImage ? 'build' : 'push'} the image as ${TAGGED_IMAGE} and run:`,
          paragraph('  ', toned('command', gateway.install)),
          'For a dry run, add --set gateway.stage=observe.',
          'If the namespace ringfence has a default-deny NetworkPolicy, add --set networkPolicy.defaultDeny=true.',
        ]),
  ];
}

function headlineOf({ rings, unchecked }: CheckReport, where: string): string {
  if (rings.length === 0)
    return `No ring was found${where}. If Ringfence does not recognise your app, set gateway.selector in a file and pass it with -c FILE.`;
  const all = `${count(rings.length, 'ring')}${where}`;
  const found = rings.filter(({ verdict }) => OUTCOMES[verdict].exit !== EXIT.ok).length;
  if (found > 0) return `${found} of ${all} ${found === 1 ? 'needs' : 'need'} attention.`;
  const result = `no gossip or hash ring problem in ${all}`;
  if (unchecked.length > 0) return `The check is incomplete: it found ${result}, but had to skip some pods.`;
  const idle = rings.filter(({ verdict }) => verdict === 'no_gossip').length;
  return `Found ${result}.${idle > 0 ? ` ${count(idle, 'ring')} ${idle === 1 ? 'has' : 'have'} no pod that gossips.` : ''}`;
}

function factsOf({ members, read, idle, labels, stage, verdict }: RingCheck): string {
  if (verdict === 'no_gossip') return 'runs without memberlist';
  return [
    read === members ? count(members, 'member') : `${read} of ${count(members, 'member')} read`,
    ...(idle === 0 ? [] : [`${count(idle, 'pod')} without gossip`]),
    ...labels.filter((label) => label !== '').map((label) => `label '${label}'`),
    ...(stage === null ? [] : [`fenced at ${stage}`]),
  ].join(', ');
}
