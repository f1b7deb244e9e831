/**
 * Formats merge alarms and warnings for the log, the API and the status. All text that came from the network is
 * escaped.
 */
import { formatEndpoint } from '../../protocol/address.ts';
import { escapeBytes, escapeText } from '../../protocol/codec/text.ts';
import { hashRingRows, pagesOf } from '../hash-ring-table.ts';
import type { MergeAlarm } from './alarms.ts';
import type { Mention } from './foreign-table.ts';
import type { MergeWarning } from './warnings.ts';

/** What to do after an alarm. */
export const PART_RINGS_TEXT =
  'To separate the rings, configure an allowlist (admit), set quarantine: true on every fence of both rings, and advance to accept. If the rings share a network, advance to label (docs/oncall/merged-rings.md).';

const MESSAGES = { alive: 'an alive message', frame: 'a message' } as const;

/** The port may be unknown (0) if the peer dialled us. */
function peerText(peer: Mention['peer']): string {
  return peer.port === 0 ? peer.address : formatEndpoint(peer);
}

/** For example `a push/pull response from 10.0.0.9:7946 (outbound connection, native transport)`. */
export function mentionText({ message, by, peer, direction, transport, kind, answer, rejected }: Mention): string {
  if (message === 'fence') return `the fence at ${peer.address}`;
  const what = message === 'pushPull' ? (answer ? 'a push/pull response' : 'a push/pull') : MESSAGES[message];
  const who = by === 'peer' ? `from ${peerText(peer)}` : `from the local app to ${peerText(peer)}`;
  const frame = `${direction} ${kind === 'stream' ? 'connection' : 'packet'}`;
  return `${what} ${who} (${frame}, ${transport} transport${rejected ? ', rejected' : ''})`;
}

export function alarmText({ name, address, port, broughtBy, foreign }: MergeAlarm): string {
  const who = `${escapeText(name)} at ${formatEndpoint({ address, port })}`;
  const label = escapeBytes(foreign.label);
  // Two frames are involved: one introduced the member, and one carried the foreign label. The fence may have allowed
  // the first, and rejected the second at a later stage. The text must make clear that these are different frames.
  const passed = foreign.broughtBy.rejected && !broughtBy.rejected ? ', which was allowed' : '';
  const when = foreign.broughtBy.atMs < broughtBy.atMs ? 'previously ' : '';
  return `RINGS MERGED: ${who} is alive in this ring but belongs to cluster "${label}". It was introduced by ${mentionText(broughtBy)}${passed}. The fence ${when}learned this member's cluster from ${mentionText(foreign.broughtBy)}`;
}

function whyText({ outside, addressRules }: MergeWarning): string {
  if (outside === 'name') return 'its name does not match admit.names';
  return outside === 'address' ? `its address is not in ${addressRules}` : 'no ring member has its address';
}

export function warningText(warning: MergeWarning): string {
  const { kind, name, address, key = '', leaving } = warning;
  const who = `${escapeText(name)} at ${escapeText(address)}`;
  const why = whyText(warning);
  if (kind === 'member') {
    const { broughtBy } = warning;
    const how = `; it was introduced by ${broughtBy && peerText(broughtBy)}, whose member list contained none of your members`;
    return `${who} is in this ring's member list, but ${why}${broughtBy === undefined ? '' : how}`;
  }
  const end = leaving
    ? 'Quarantine removes the instance within minutes of its last heartbeat'
    : `If the instance is not yours, separate the rings. Then remove ${escapeText(name)} with the Forget button on the ring page of one of your members${pagesText(key)}`;
  const whence = warning.fromOtherRing === true ? '. The instance was in another ring before' : '';
  return `${who} is an instance in the hash ring "${escapeText(key)}", but ${why}${whence}. ${end}`;
}

/**
 * Lists the HTTP paths of the pages that show the hash ring with the KV key `key`. An example is `: /ingester/ring
 * (Tempo, Mimir, Cortex) or /ring (Loki, Pyroscope)`. Returns an empty string for an unknown key.
 */
function pagesText(key: string): string {
  const rows = hashRingRows(key);
  const pages = pagesOf(rows).map((page) => {
    const apps = rows.filter((row) => row.page === page).map(({ app }) => app);
    return apps.length === rows.length ? page : `${page} (${apps.join(', ')})`;
  });
  return pages.length === 0 ? '' : `: ${pages.join(' or ')}`;
}
