/** Merge alarms and warnings in words, for the log, the API and the status. Everything that came from the network is escaped. */
import { formatEndpoint } from '../../protocol/address.ts';
import { escapeBytes, escapeText } from '../../protocol/codec/text.ts';
import { hashRingRows, pagesOf } from '../hash-ring-table.ts';
import type { MergeAlarm } from './alarms.ts';
import type { Mention } from './foreign-table.ts';
import type { MergeWarning } from './warnings.ts';

/** What to do after an alarm. */
export const PART_RINGS_TEXT =
  'To part the rings: define who belongs (admit), set quarantine: true at every fence of both rings, and advance to accept, or to label if both rings share a network (docs/oncall/merged-rings.md).';

const MESSAGES = { alive: 'an alive message', frame: 'a frame' } as const;

/** The gossip port of a peer that dialled us may be unknown, and is 0 then. */
function peerText(peer: Mention['peer']): string {
  return peer.port === 0 ? peer.address : formatEndpoint(peer);
}

/** As in `a push/pull answer of 10.0.0.9:7946 (stream that our app dialled, native)`. */
export function mentionText({ message, by, peer, direction, transport, kind, answer, rejected }: Mention): string {
  if (message === 'fence') return `the fence at ${peer.address}`;
  const what = message === 'pushPull' ? (answer ? 'a push/pull answer' : 'a push/pull') : MESSAGES[message];
  const who = by === 'peer' ? `of ${peerText(peer)}` : `of our own app to ${peerText(peer)}`;
  const dialled = direction === 'inbound' ? 'from outside' : 'from our app';
  const frame = kind === 'stream' ? `stream dialled ${dialled}` : `packet ${dialled}`;
  return `${what} ${who} (${frame}, ${transport}${rejected ? ', rejected' : ''})`;
}

export function alarmText({ name, address, port, broughtBy, foreign }: MergeAlarm): string {
  const who = `${escapeText(name)} at ${formatEndpoint({ address, port })}`;
  const label = escapeBytes(foreign.label);
  // The labelled frame may have been rejected at a later stage than the frame that brought the member, so make clear
  // that they are two frames.
  const passed = foreign.broughtBy.rejected && !broughtBy.rejected ? ', which passed' : '';
  const when = foreign.broughtBy.atMs < broughtBy.atMs ? 'earlier ' : '';
  return `RINGS MERGE: ${who} is alive in this ring and belongs to cluster "${label}": brought by ${mentionText(broughtBy)}${passed}; ${when}shown under that label by ${mentionText(foreign.broughtBy)}`;
}

function whyText({ outside, addressRules }: MergeWarning): string {
  if (outside === 'name') return 'its name matches none of admit.names';
  return outside === 'address'
    ? `its address is outside of ${addressRules}`
    : 'no member of the gossip is at its address';
}

export function warningText(warning: MergeWarning): string {
  const { kind, name, address, key = '', leaving } = warning;
  const who = `${escapeText(name)} at ${escapeText(address)}`;
  const why = whyText(warning);
  if (kind === 'member') {
    const { broughtBy } = warning;
    const how = `; ${broughtBy && peerText(broughtBy)} brought it, in the member table of a ring that knew none of your members`;
    return `${who} is a member of this ring, and ${why}${broughtBy === undefined ? '' : how}`;
  }
  const end = leaving
    ? 'quarantine removes it within minutes of its last heartbeat'
    : `if it is not yours, separate the rings, then forget ${escapeText(name)} on the ring page of one of your members${pagesText(key)}`;
  const whence = warning.fromOtherRing === true ? '; it was in another ring before' : '';
  return `${who} is an instance of the ring "${escapeText(key)}", and ${why}${whence}; ${end}`;
}

/** As in `: /ingester/ring (Tempo, Mimir, Cortex) or /ring (Loki, Pyroscope)`. Empty for an unknown key. */
function pagesText(key: string): string {
  const rows = hashRingRows(key);
  const pages = pagesOf(rows).map((page) => {
    const apps = rows.filter((row) => row.page === page).map(({ app }) => app);
    return apps.length === rows.length ? page : `${page} (${apps.join(', ')})`;
  });
  return pages.length === 0 ? '' : `: ${pages.join(' or ')}`;
}
