/** Records the failures and successes that the ring's own gossip shows. */
import { escapeText } from '../../protocol/codec/text.ts';
import type { Message, MessageOf } from '../../protocol/messages.ts';
import { addressText, type FrameSource, isFromPeer, NAME_MAX_CHARS } from '../gossip.ts';
import type { Members } from '../members.ts';
import { CAUSE_MAX_BYTES, SERIES_RULES } from './kinds.ts';
import type { PeerHistory } from './peer-history.ts';

/** Every error that a fence sends to a rejected client starts with this, in all releases. */
export const FENCE_ERROR_PREFIX = 'ringfence: ';

const ACCUSERS_MAX = 8;
/** An app responds to a push/pull before it merges the request, so its table may lack a member that is this new. */
const MERGED_WITHIN_MS = 5_000;
/** memberlist pings each member once per shuffled round, so two pings are less than two average intervals apart. */
const RETRY_PAUSE = { intervals: 3, minMs: 10_000 } as const;

/** A suspect or dead message, or a row that lists the member as suspect or dead. A row has no `From`. */
type Accusation = Pick<MessageOf<'suspect'>, 'Node' | 'Incarnation'> & { readonly From?: string };

export class GossipFailures {
  readonly #history: PeerHistory;
  readonly #members: Members;

  constructor(history: PeerHistory, members: Members) {
    this.#history = history;
    this.#members = members;
  }

  frame(source: FrameSource): void {
    if (source.kind === 'packet' && isFromPeer(source))
      this.#history.succeed('lostDatagram', { address: source.peer.address }, source.atMs);
  }

  /**
   * Records the start of a join. An app whose joins fail may still learn the members from other gossip. But some apps
   * also repeat successful joins. So a series begins only while the app is refusing what it receives.
   */
  join({ direction, answer, peer, atMs }: FrameSource): void {
    if (direction !== 'outbound' || answer) return;
    const history = this.#history;
    if (history.get('repeatedJoin', peer) !== undefined || history.lasting('unmerged').length > 0)
      history.fail('repeatedJoin', peer, atMs, undefined);
  }

  /** Records a memberlist error message, if it is the response to one of the app's connections. */
  error({ direction, answer, peer: { address }, atMs }: FrameSource, message: string): void {
    if (direction !== 'outbound' || !answer) return;
    const from = message.startsWith(FENCE_ERROR_PREFIX) ? 'fence' : 'app';
    const text = escapeText(from === 'fence' ? message.slice(FENCE_ERROR_PREFIX.length) : message, CAUSE_MAX_BYTES);
    this.#history.fail('errorResponse', { address }, atMs, { from, text });
  }

  /** Call it before `Members` applies the message. */
  message(source: FrameSource, message: Message): void {
    const { direction, kind, transport, atMs } = source;
    // memberlist pings over TCP only if it gets no ack over UDP. dskit does not use UDP at all.
    if (direction === 'outbound' && kind === 'stream' && transport === 'native') {
      if (message.type === 'ping') this.#history.fail('retriedPing', source.peer, atMs, undefined);
      if (message.type === 'ackResp') this.#recordLostDatagram(source);
    }
    if (message.type === 'indirectPing' && !isFromPeer(source))
      this.#history.fail('retriedPing', { address: addressText(message.Target), port: message.Port }, atMs, undefined);
    if (message.type === 'suspect' || message.type === 'dead') this.accusation(message, atMs);
    if ((message.type !== 'ping' && message.type !== 'suspect') || isFromPeer(source)) return;
    const member = this.#members.get(message.Node);
    if (member === undefined) return;
    // Except for the rare pings that it relays, the app pings and suspects only the members in its table.
    this.#history.succeed('unmerged', member, atMs);
    if (message.type === 'suspect' && this.#members.isApp(message.From))
      this.#history.fail('suspicionByApp', member, atMs, { incarnation: message.Incarnation });
  }

  /**
   * A member refutes a suspicion by raising its incarnation number, so only an accusation with a higher number is a new
   * suspicion. Call it before `Members` applies the accusation.
   */
  accusation({ Node: name, Incarnation: incarnation, From: accuser = '' }: Accusation, atMs: number): void {
    const member = this.#members.get(name);
    // A dead message from the member itself announces that it is leaving.
    if (member === undefined || member.state === 'left' || accuser === name || incarnation < member.incarnation) return;
    const last = this.#history.get('suspicion', member);
    if (last?.detail.incarnation !== incarnation) {
      const isOngoing = last !== undefined && atMs - last.lastMs <= SERIES_RULES.suspicion.pauseMs;
      const earlier = isOngoing ? last.detail : { accusers: new Set<string>() };
      this.#history.fail('suspicion', member, atMs, { ...earlier, incarnation, previousMs: last?.lastMs ?? atMs });
    }
    const detail = this.#history.get('suspicion', member)?.detail;
    if (detail === undefined || accuser === '' || accuser.length > NAME_MAX_CHARS) return;
    if (this.#members.get(accuser) === undefined) detail.unknownAccuser = accuser;
    else if (detail.accusers.size < ACCUSERS_MAX) detail.accusers.add(accuser);
  }

  /** `names` is the app's complete member table. Delivery is not acceptance: the app may refuse what it receives. */
  appTable(names: readonly string[], atMs: number): void {
    const listed = new Set(names);
    for (const member of this.#members.others()) {
      if (member.state !== 'alive') continue;
      // A member that gossip no longer mentions may have died while the fence was down.
      const wasOffered = member.lastSeenMs > (this.#history.get('unmerged', member)?.lastMs ?? 0);
      if (listed.has(member.name)) this.#history.succeed('unmerged', member, atMs);
      else if (wasOffered && atMs - member.stateSinceMs >= MERGED_WITHIN_MS)
        this.#history.fail('unmerged', member, atMs, undefined);
    }
  }

  /**
   * While the member's fence is down, its datagrams bypass our fence and cannot end a series. So a series that is not
   * lasting also ends if the retries pause for longer than the app takes to ping every member.
   */
  #recordLostDatagram({ peer, atMs }: FrameSource): void {
    const last = this.#history.get('lostDatagram', peer);
    if (last !== undefined && last.count > 1 && last.lastingMs === undefined) {
      const intervalMs = (last.lastMs - last.firstMs) / (last.count - 1);
      if (atMs - last.lastMs > Math.max(RETRY_PAUSE.minMs, RETRY_PAUSE.intervals * intervalMs))
        this.#history.forget('lostDatagram', peer);
    }
    this.#history.fail('lostDatagram', peer, atMs, undefined);
  }
}
