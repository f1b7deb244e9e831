/**
 * The member list of a demo member, and how gossip changes it. Mirrors memberlist state.go `aliveNode`, `suspectNode`,
 * `deadNode`, `refute` and `mergeState`.
 */

import { sameBytes } from '../../core/protocol/label.ts';
import { NODE_META_MAX_BYTES } from '../../core/protocol/limits.ts';
import { encodeMessage, type MessageOf, NODE_STATE, type PushPullNode } from '../../core/protocol/messages.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import {
  addressBytes,
  DEMO_NAME_MAX_CHARS,
  decodeEndpoint,
  MEMBERS_MAX,
  type MemberSettings,
  SUSPICION_MAX_TIMEOUT_MULT,
  SUSPICION_MULT,
  VERSIONS,
} from './settings.ts';

type MemberState = keyof typeof NODE_STATE;

export interface DemoMemberEntry {
  readonly name: string;
  endpoint: Endpoint;
  meta: Uint8Array;
  versions: Uint8Array;
  incarnation: number;
  state: MemberState;
  /** When the state changed last (performance.now()). */
  changedMs: number;
}

export interface TableEvent {
  readonly kind: 'joined' | 'suspected' | 'died' | 'left' | 'refuted' | 'conflict';
  readonly name: string;
  readonly endpoint: Endpoint;
}

interface TableOptions {
  readonly settings: MemberSettings;
  broadcast(name: string, message: Uint8Array, done?: () => void): void;
  onEvent(event: TableEvent): void;
}

type Alive = MessageOf<'alive'>;
type Accusation = Pick<MessageOf<'suspect'>, 'Node' | 'Incarnation' | 'From'>;

export class MemberTable {
  readonly #options: TableOptions;
  readonly #members = new Map<string, DemoMemberEntry>();
  readonly #suspicions = new Map<string, Suspicion>();
  readonly #self: DemoMemberEntry;
  #leaving = false;
  #stopped = false;

  constructor(options: TableOptions) {
    this.#options = options;
    const { name, advertise } = options.settings;
    this.#self = {
      name,
      endpoint: advertise,
      meta: new Uint8Array(0),
      versions: VERSIONS,
      incarnation: 1,
      state: 'alive',
      changedMs: performance.now(),
    };
    this.#members.set(name, this.#self);
    this.#announceSelf();
  }

  /**
   * Returns all known members, including this member and dead members. The objects belong to the table, so do not
   * modify them.
   */
  all(): readonly DemoMemberEntry[] {
    return [...this.#members.values()];
  }

  get size(): number {
    return this.#members.size;
  }

  isSelf(name: string): boolean {
    return name === this.#self.name;
  }

  get(name: string): DemoMemberEntry | undefined {
    return this.#members.get(name);
  }

  alive(message: Alive): void {
    const endpoint = decodeEndpoint(message.Addr, message.Port);
    const [min, max] = message.Vsn;
    // Reject invalid protocol versions, as memberlist's state.go does. Real members always send six version bytes, and
    // a shorter list crashes memberlist up to v0.6.0.
    if (endpoint === undefined || message.Vsn.length < VERSIONS.length || !min || !max || min > max) return;
    // A message that is too large for any packet would stay in the queue forever.
    if (message.Node.length > DEMO_NAME_MAX_CHARS || message.Meta.length > NODE_META_MAX_BYTES) return;
    if (message.Node === this.#self.name) {
      this.#aliveSelf(message, endpoint);
      return;
    }
    const known = this.#members.get(message.Node);
    if (known !== undefined) {
      const moved = !sameEndpoint(known.endpoint, endpoint);
      if (moved && known.state !== 'left') {
        this.#event('conflict', message.Node, endpoint);
        return;
      }
      if (message.Incarnation <= known.incarnation && !moved) return;
    } else if (this.#members.size >= MEMBERS_MAX) {
      return;
    }
    this.#suspicions.get(message.Node)?.cancel();
    this.#suspicions.delete(message.Node);
    const wasGone = known === undefined || known.state === 'dead' || known.state === 'left';
    const changedMs = known?.state === 'alive' ? known.changedMs : performance.now();
    const { Node: name, Incarnation: incarnation } = message;
    // Copy these, because the message's byte fields are views into its packet.
    const meta = Uint8Array.from(message.Meta);
    const versions = Uint8Array.from(message.Vsn);
    this.#members.set(name, { name, endpoint, meta, versions, incarnation, state: 'alive', changedMs });
    this.#options.broadcast(name, encodeMessage(message));
    if (wasGone) this.#event('joined', name, endpoint);
  }

  /** Handles an alive message about this member itself, and refutes it if it differs from the member's own state. */
  #aliveSelf(message: Alive, endpoint: Endpoint): void {
    const self = this.#self;
    if (this.#leaving || message.Incarnation < self.incarnation) return;
    const same = message.Incarnation === self.incarnation && sameBytes(message.Meta, self.meta);
    if (same && sameBytes(message.Vsn, self.versions)) return;
    if (sameEndpoint(endpoint, self.endpoint)) this.#refute(message.Incarnation);
    else this.#event('conflict', self.name, endpoint);
  }

  suspect({ Node, Incarnation, From }: Accusation): void {
    const member = this.#members.get(Node);
    if (member === undefined || Incarnation < member.incarnation || From.length > DEMO_NAME_MAX_CHARS) return;
    const message = encodeMessage({ type: 'suspect', Node, Incarnation, From });
    const suspicion = this.#suspicions.get(Node);
    if (suspicion !== undefined) {
      if (suspicion.confirm(From)) this.#options.broadcast(Node, message);
      return;
    }
    if (member.state !== 'alive' || this.#stopped) return;
    if (member === this.#self) {
      this.#refute(Incarnation);
      return;
    }
    this.#options.broadcast(Node, message);
    member.incarnation = Incarnation;
    this.#change(member, 'suspect');
    const expire = () => this.dead({ Node, Incarnation: member.incarnation, From: this.#self.name });
    const { probeIntervalMs } = this.#options.settings.timing;
    this.#suspicions.set(Node, startSuspicion(From, this.size, probeIntervalMs, expire));
    this.#event('suspected', Node, member.endpoint);
  }

  dead({ Node, Incarnation, From }: Accusation): void {
    const member = this.#members.get(Node);
    if (member === undefined || Incarnation < member.incarnation || From.length > DEMO_NAME_MAX_CHARS) return;
    this.#suspicions.get(Node)?.cancel();
    this.#suspicions.delete(Node);
    if (member.state === 'dead' || member.state === 'left') return;
    if (member === this.#self && !this.#leaving) {
      this.#refute(Incarnation);
      return;
    }
    this.#options.broadcast(Node, encodeMessage({ type: 'dead', Node, Incarnation, From }));
    member.incarnation = Incarnation;
    this.#change(member, Node === From ? 'left' : 'dead');
    this.#event(Node === From ? 'left' : 'died', Node, member.endpoint);
  }

  /** Merges the rows of a push/pull. A member reported as dead is only suspected, so that it can refute. */
  merge(nodes: readonly PushPullNode[]): void {
    for (const { Name: Node, Incarnation, State, Addr, Port, Meta, Vsn } of nodes) {
      const From = State === NODE_STATE.left ? Node : this.#self.name;
      if (State === NODE_STATE.alive) this.alive({ type: 'alive', Incarnation, Node, Addr, Port, Meta, Vsn });
      else if (State === NODE_STATE.left) this.dead({ Node, Incarnation, From });
      else if (State === NODE_STATE.dead || State === NODE_STATE.suspect) this.suspect({ Node, Incarnation, From });
    }
  }

  /** The rows for a push/pull. */
  states(): PushPullNode[] {
    return this.all().map((member) => ({
      Name: member.name,
      Addr: addressBytes(member.endpoint.address),
      Port: member.endpoint.port,
      Meta: member.meta,
      Incarnation: member.incarnation,
      State: NODE_STATE[member.state],
      Vsn: member.versions,
    }));
  }

  /** Resolves once the leave message has been gossiped often enough, or immediately if no other member is alive. */
  leave(): Promise<void> {
    this.#leaving = true;
    const { name: Node, incarnation: Incarnation } = this.#self;
    this.#change(this.#self, 'left');
    return new Promise((resolve) => {
      this.#options.broadcast(Node, encodeMessage({ type: 'dead', Node, Incarnation, From: Node }), resolve);
      const listeners = this.all().some((member) => member !== this.#self && member.state === 'alive');
      if (!listeners) resolve();
    });
  }

  /** Removes members that have been dead or left for longer than `gossipToTheDeadMs` (state.go `resetNodes`). */
  reap(gossipToTheDeadMs: number): void {
    for (const member of this.all()) {
      const gone = member.state === 'dead' || member.state === 'left';
      if (gone && member !== this.#self && performance.now() - member.changedMs > gossipToTheDeadMs) {
        this.#members.delete(member.name);
      }
    }
  }

  stop(): void {
    this.#stopped = true;
    for (const suspicion of this.#suspicions.values()) suspicion.cancel();
    this.#suspicions.clear();
  }

  #refute(accusedIncarnation: number): void {
    // An incarnation number has 32 bits. A member refutes by sending a higher number, so neither this member nor
    // memberlist can refute an accusation with the highest one.
    this.#self.incarnation = Math.min(2 ** 32 - 1, Math.max(this.#self.incarnation, accusedIncarnation) + 1);
    this.#announceSelf();
    this.#event('refuted', this.#self.name, this.#self.endpoint);
  }

  #announceSelf(): void {
    const { name, endpoint, meta, versions, incarnation } = this.#self;
    const place = { Addr: addressBytes(endpoint.address), Port: endpoint.port };
    const message = { Node: name, Incarnation: incarnation, ...place, Meta: meta, Vsn: versions };
    this.#options.broadcast(name, encodeMessage({ type: 'alive', ...message }));
  }

  #change(member: DemoMemberEntry, state: MemberState): void {
    member.state = state;
    member.changedMs = performance.now();
  }

  #event(kind: TableEvent['kind'], name: string, endpoint: Endpoint): void {
    this.#options.onEvent({ kind, name, endpoint });
  }
}

function sameEndpoint(a: Endpoint, b: Endpoint): boolean {
  return a.address === b.address && a.port === b.port;
}

interface Suspicion {
  /** Records that `from` suspects the member too. Returns true for a new confirmation, which is then gossiped. */
  confirm(from: string): boolean;
  cancel(): void;
}

/**
 * Starts the timer during which a suspected member can refute the suspicion. Each confirmation from another member
 * shortens the timer (suspicion.go). `members` is the member count, including the suspect. `onTimeout` is called once,
 * unless the suspicion is cancelled.
 */
export function startSuspicion(
  from: string,
  members: number,
  probeIntervalMs: number,
  onTimeout: () => void,
): Suspicion {
  // Subtract two members, because neither this member nor the suspect can confirm the suspicion (state.go
  // `suspectNode`).
  const expected = members - 2 < SUSPICION_MULT - 2 ? 0 : SUSPICION_MULT - 2;
  const minMs = SUSPICION_MULT * Math.max(1, Math.log10(Math.max(1, members))) * probeIntervalMs;
  const maxMs = SUSPICION_MAX_TIMEOUT_MULT * minMs;
  const startedMs = performance.now();
  const heard = new Set([from]);
  const remaining = () => {
    const confirmations = heard.size - 1;
    const share = expected === 0 ? 1 : Math.log(confirmations + 1) / Math.log(expected + 1);
    return Math.max(minMs, maxMs - share * (maxMs - minMs)) - (performance.now() - startedMs);
  };
  let timer = setTimeout(onTimeout, remaining());
  return {
    confirm(name) {
      if (heard.size > expected || heard.has(name)) return false;
      heard.add(name);
      clearTimeout(timer);
      timer = setTimeout(onTimeout, Math.max(0, remaining()));
      return true;
    },
    cancel: () => clearTimeout(timer),
  };
}
