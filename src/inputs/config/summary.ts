/**
 * Builds the summary of the configuration that `check-config` prints. The summary shows the parsed values, with
 * variables expanded.
 */

import { count, namesText } from '../../base/terminal/text.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { LABEL_MAX_BYTES } from '../../core/protocol/limits.ts';
import { selectionText } from '../kubernetes/pod-selection.ts';
import { fenceSchema } from './fence-schema.ts';
import { fieldAt, valueAt } from './file/fields.ts';
import { sampleFence } from './gateway.ts';
import type { GatewayFile } from './gateway-schema.ts';
import { formatPath, show } from './issues.ts';
import type { Path } from './problem.ts';
import { type Config, learnedModesOf, resolveFence } from './resolve.ts';
import { labelModesOf } from './rules.ts';
import type { FenceFile } from './schema.ts';
import { DURATION_PATTERN, formatDuration } from './units.ts';

/** The maximum number of list entries to show. The rest are only counted. */
const ENTRIES_MAX = 8;
const TEXT_MAX_BYTES = 1_024;

/** The settings that the first lines of a fence's summary already show. */
const SHOWN_ABOVE =
  /^(name|cluster|stage|wire|listen|transparent\.port|app\.(address|sends|takes)|admit\.(cidrs|dns|pods|names))$/;

export function summarizeConfig({ file: { fences }, gateway, admin, stateFile }: Config, warnings: number): string[] {
  const kind = gateway === undefined ? count(fences.length, 'fence') : 'a gateway';
  const writers = admin.writeToken === '' ? 'from loopback only' : 'from loopback or with the token';
  return [
    `ok, ${kind}${warnings === 0 ? '' : `, ${count(warnings, 'warning').toUpperCase()}`}`,
    ...(gateway === undefined ? fences.flatMap(fenceLines) : gatewayLines(gateway)),
    `  admin API on ${formatEndpoint(admin.address)}, accepts changes ${writers}; ${stateFile === undefined ? 'no state file' : `state file ${shown(stateFile)}`}`,
  ];
}

function fenceLines(fence: FenceFile): string[] {
  const { name, cluster, mode, cidrs, sources, names, ceiling } = resolveFence(fence);
  const where =
    mode.kind === 'listen'
      ? `listen ${formatEndpoint(mode.listen)}, app ${formatEndpoint(mode.app)}`
      : `transparent, port ${mode.port}, uid ${mode.uid}`;
  const entries = cidrs.length + sources.length + names.length;
  const rules = `${entries} allowlist ${entries === 1 ? 'entry' : 'entries'}`;
  return [
    `  ${name}: cluster ${show(cluster, LABEL_MAX_BYTES)}, ${stageText(fence)}, ${where}, ${rules}`,
    ...(ceiling === undefined ? [] : [`    filters inbound gossip only, and cannot advance beyond ${ceiling.stage}`]),
    ...detailLines(fence, []),
  ];
}

function gatewayLines(gateway: GatewayFile): string[] {
  const { selector, namespaces, cluster, ports, rings } = gateway;
  const where = namespaces.length === 0 ? 'all namespaces' : namespaces.join(', ');
  const details = (fence: FenceFile) => detailLines(fence, ["the ring's pods"]);
  const general = sampleFence(gateway, []);
  return [
    `  pods ${selector?.map(shown).join(' or ') ?? 'app.kubernetes.io/part-of=memberlist'} in ${where}: cluster ${shown(cluster)}, ${stageText(general)}`,
    ...(selector === undefined
      ? [
          '    also the pods of apps that Ringfence recognises, and other pods of the same Helm release if they listen on the gossip port',
        ]
      : []),
    `    gossip ports ${listed(ports)}`,
    ...details(general),
    ...rings.flatMap((entry) => {
      const fence = sampleFence(gateway, [entry]);
      const label = entry.cluster === undefined ? '' : `cluster ${shown(entry.cluster)}, `;
      return [`  ring ${shown(entry.ring)}: ${label}${stageText(fence)}`, ...details(fence)];
    }),
  ];
}

function stageText({ stage }: FenceFile): string {
  return `stage ${stage ?? 'determined at startup'}`;
}

/** `implied` describes the peers that are allowed without an explicit rule. */
function detailLines(fence: FenceFile, implied: readonly string[]): string[] {
  const { admit } = fence;
  const admitted = [
    ...implied,
    ...(admit.cidrs.length === 0 ? [] : [listed(admit.cidrs)]),
    ...(admit.dns.length === 0 ? [] : [`the addresses of ${listed(admit.dns)}`]),
    ...(admit.pods === undefined ? [] : [`pods ${shown(selectionText(admit.pods))}`]),
  ];
  const named =
    admit.names.length === 0
      ? ''
      : `; if an address has known members, at least one of their names must match ${listed(admit.names)}`;
  const defaults = fenceSchema.parse({ name: fence.name, cluster: fence.cluster, transparent: {} });
  return [
    `allows ${admitted.join(' and ') || 'everyone'}${named}`,
    labelModesText(fence),
    ...changedSettings(fence, defaults, []),
  ].map((line) => `    ${line}`);
}

/** Lists the settings at or below `path` that differ from their defaults, except those in SHOWN_ABOVE. */
function changedSettings(fence: FenceFile, defaults: FenceFile, path: Path): string[] {
  const name = formatPath(path);
  const value = valueAt(fence, path);
  if (value === undefined || SHOWN_ABOVE.test(name)) return [];
  const { properties, pattern } = fieldAt(['fences', 0, ...path]);
  if (properties !== undefined)
    return Object.keys(properties).flatMap((key) => changedSettings(fence, defaults, [...path, key]));
  if (String(value) === String(valueAt(defaults, path))) return [];
  return [`${name}: ${pattern === DURATION_PATTERN.source ? formatDuration(Number(value)) : listed([value].flat())}`];
}

function listed(entries: readonly unknown[]): string {
  return namesText(entries.map(shown), { max: ENTRIES_MAX });
}

function shown(value: unknown): string {
  return escapeText(String(value), TEXT_MAX_BYTES);
}

function labelModesText(fence: FenceFile): string {
  const learned = learnedModesOf(fence);
  if (learned.length === 3) return 'learns which cluster label the app sends and accepts';
  const [sends, takes, wire] = (['sends', 'takes', 'wire'] as const).map((mode) =>
    learned.includes(mode) ? '(learned)' : labelModesOf(fence)[mode],
  );
  return `cluster label: app.sends ${sends}, app.takes ${takes}, wire ${wire}`;
}
