/** A fence at `enforce`, made of the product's packet gate, stream engine and inspection, that is given frames without any socket. */

import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../src/core/gossip/merge/quarantine.ts';
import { createStreamInspection, inspectPacket, type OpenFrame } from '../../../src/core/gossip/read-gossip.ts';
import { GossipView } from '../../../src/core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../../src/core/policy/admission.ts';
import type { Direction, PolicySettings } from '../../../src/core/policy/decide.ts';
import type { RejectReason } from '../../../src/core/policy/reason.ts';
import { encodeText, hexOf } from '../../../src/core/protocol/codec/text.ts';
import {
  createKeyring,
  openSealedPacketInSteps,
  openSealedStreamInSteps,
  type SealForm,
} from '../../../src/core/protocol/encryption.ts';
import { type Message, NODE_STATE, type PushPullNode } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import type { Endpoint, PayloadAccess } from '../../../src/proxy/contract.ts';
import { CachedPeer } from '../../../src/proxy/judge.ts';
import { createPacketGate, type PacketGate, passedPacket } from '../../../src/proxy/packets.ts';
import { createStreams, type Streams } from '../../../src/proxy/tcp/streams.ts';
import { chunked } from '../../property.ts';
import { makeContext, OWN, type TestContext, withInside } from '../../proxy/harness.ts';
import { LIMITS } from '../../proxy/limits.ts';
import { RING_KEY } from './frames.ts';
import { Events, MemorySocket } from './sockets.ts';

export interface FenceSettings extends Partial<PolicySettings> {
  readonly hasKey?: boolean;
  /** Whether quarantine strips the members whose names do not begin with `own-`. */
  readonly quarantines?: boolean;
}

/** What the fence did with a frame. */
export interface Handled {
  /** What it handed on; undefined if nothing. */
  readonly bytes: Buffer | undefined;
  /** Whether it kept bytes back until the sender's FIN. */
  readonly waitedForEnd: boolean;
  readonly reason: RejectReason | undefined;
  /** Whether quarantine took anything out. */
  readonly quarantined: boolean;
  /** The members that inspection read as alive in what the peer sent: "name address port", as in Effect.nodes. */
  readonly alive: readonly string[];
  /** Whether inspection decrypted it. */
  readonly wasDecrypted: boolean;
}

/** They differ, because a foreign label on a connection makes the fence refuse what the app sends to that address. */
const PEERS: Record<Direction, Endpoint> = {
  inbound: { address: '10.0.0.9', port: 7946 },
  outbound: { address: '10.0.0.8', port: 7946 },
};

/** Only notes the members that inspection shows it as alive. */
class AliveNotes extends GossipView {
  readonly alive: string[] = [];
  wasDecrypted = false;

  override frame(_source: FrameSource, form: SealForm | undefined): void {
    this.wasDecrypted = form !== undefined;
  }

  override message(_source: FrameSource, message: Message): void {
    if (message.type === 'alive') this.#note(message.Node, message.Addr, message.Port);
  }

  override node(_source: FrameSource, { Name, Addr, Port, State }: PushPullNode): void {
    if (State === NODE_STATE.alive) this.#note(Name, Addr, Port);
  }

  /** A member takes port 0 for its own port. */
  #note(name: string, address: Uint8Array, port: number): void {
    this.alive.push(`${hexOf(encodeText(name))} ${hexOf(address)} ${port || 7946}`);
  }
}

export class MemoryFence {
  readonly #made: TestContext;
  readonly #notes = new AliveNotes({ startedMs: 0, identity: NO_IDENTITY_RULES, graceMs: 0, proven: () => false });
  readonly #gates: Record<Direction, PacketGate>;
  readonly #streams: Streams;
  readonly #events = new Events();
  #quarantined = false;

  constructor({ hasKey = false, quarantines = false, ...policy }: FenceSettings) {
    const plain = makeContext({ ...policy, stage: 'enforce' }, [{ address: '10.0.0.0', prefix: 8, family: 'ipv4' }]);
    this.#made = withInside(plain, payloadAccess(this.#notes, hasKey, quarantines));
    const { context } = this.#made;
    context.counters.quarantined = (stripped, dropped) => {
      this.#quarantined ||= stripped + dropped > 0;
    };
    this.#gates = {
      inbound: createPacketGate(context, 'inbound', 'native'),
      outbound: createPacketGate(context, 'outbound', 'native'),
    };
    const settings = { transport: 'auto', rejectStreams: 'explain', limits: LIMITS } as const;
    this.#streams = createStreams(context, settings, undefined, this.#events.timers);
  }

  datagram(direction: Direction, bytes: Buffer): Handled {
    const gate = this.#gates[direction];
    const peer = new CachedPeer(PEERS[direction].address, PEERS[direction].port);
    const passes = gate.pass(bytes, 0, bytes.length, peer, this.#made.context.now());
    return this.#handled(passes ? Buffer.from(passedPacket(gate)) : undefined, false);
  }

  /** What becomes of all bytes that a dialler sends. They arrive in pieces that end at `cuts`. */
  request(direction: Direction, bytes: Buffer, cuts: readonly number[] = []): Handled {
    const { dialler, receiver } = this.#connect(direction);
    return this.#send(dialler, receiver, bytes, cuts);
  }

  /** What becomes of the answer to `request`. */
  answer(direction: Direction, request: Buffer, bytes: Buffer, cuts: readonly number[] = []): Handled {
    const { dialler, receiver } = this.#connect(direction);
    dialler.receive(request);
    if (receiver() === undefined) dialler.receive('fin');
    this.#notes.alive.length = 0;
    return this.#send(receiver(), () => dialler, bytes, cuts);
  }

  #connect(direction: Direction): { dialler: MemorySocket; receiver: () => MemorySocket | undefined } {
    const dialler = new MemorySocket(this.#events, 'accepted');
    let receiver: MemorySocket | undefined;
    const dial = (): MemorySocket => {
      receiver = new MemorySocket(this.#events, 'dialled');
      return receiver;
    };
    this.#streams.accept(dialler, { direction, peer: PEERS[direction], dial });
    return { dialler, receiver: () => receiver };
  }

  #send(
    from: MemorySocket | undefined,
    to: () => MemorySocket | undefined,
    bytes: Buffer,
    cuts: readonly number[],
  ): Handled {
    from?.receive(...(chunked(bytes, cuts) as Buffer[]).filter(({ length }) => length > 0));
    const early = to()?.written().length ?? 0;
    from?.receive('fin');
    const all = to()?.written();
    this.#streams.stop();
    this.#events.run();
    return this.#handled(all?.length ? all : undefined, (all?.length ?? 0) > early);
  }

  #handled(bytes: Buffer | undefined, waitedForEnd: boolean): Handled {
    const reason = this.#made.rejections.splice(0)[0]?.reason;
    const quarantined = this.#quarantined;
    const { alive, wasDecrypted } = this.#notes;
    this.#quarantined = false;
    return { bytes, waitedForEnd, reason, quarantined, alive: alive.splice(0), wasDecrypted };
  }
}

/** Inspection reads what passes at once, where the product's queue would have it read later. */
function payloadAccess(view: GossipView, hasKey: boolean, quarantines: boolean): PayloadAccess {
  const keyring = hasKey ? createKeyring([RING_KEY]) : undefined;
  const rules = { ...NO_QUARANTINE_RULES, identity: { ...NO_IDENTITY_RULES, names: ['own-*'] } };
  const quarantine = quarantines ? createQuarantine(rules) : undefined;
  const open: OpenFrame | undefined =
    keyring &&
    (({ kind }, sealed) =>
      (kind === 'packet' ? openSealedPacketInSteps : openSealedStreamInSteps)(keyring, sealed, OWN));
  return {
    keyring: () => keyring,
    reseal: () => hasKey,
    quarantine: () => quarantine,
    room: (rejected) => !rejected,
    packet: (source, memory, at, end) => void finish(inspectPacket(view, source, memory.subarray(at, end), open)),
    stream(source) {
      if (source.rejected) return undefined;
      const inspection = createStreamInspection(view, source, open);
      return { push: (chunk) => finish(inspection.push(chunk)), end: (complete) => finish(inspection.end(complete)) };
    },
  };
}
