/**
 * Temporarily admits addresses that the admission rules do not name while DNS is silent or late. It does so if a member that was there before the restart
 * answers to its name, or if a fence of our cluster vouches for the address. A new owner of the address does not answer to the member's name.
 */

import type { Clock } from '../../base/process/clock.ts';
import { DNS_AGE_MS } from '../../core/policy/admission.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import type { Remembered } from '../adoption/readiness/remembered.ts';
import type { IdentityProbe } from '../probe/identity-probe.ts';
import type { PingRound } from '../probe/prober.ts';
import { shareAnswers } from '../probe/shared-answers.ts';
import type { RememberedMembers } from './remembered-members.ts';

/** How long a remembered member is admitted if the fence could not ask it, ms. A moment later the fence may be able to. */
const UNASKED_MS = 5_000;
/** How often expired admissions are removed, ms. */
const LOOK_EVERY_MS = 1_000;
/** The most addresses that are admitted at once. Beyond that the oldest is dropped. */
const LET_IN_MAX = 10_000;

interface TemporaryAdmissionOptions {
  readonly clock: Clock;
  readonly windowMs: number;
  readonly remembering: Pick<RememberedMembers, 'of' | 'confirm'>;
  /** Whether the rules name the address, or nothing is rejected. */
  isNamed(address: string): boolean;
  /** Whether the API server lists a pod of the ring at the address. The list then takes over, so that no admission outlasts the pod. */
  isListedPod(address: string): boolean;
  /** Whether DNS decides who is admitted. */
  byListing(): boolean;
  /** When every source had answered for the first time. Undefined until then. */
  answeredMs(): number | undefined;
  readonly call: IdentityProbe;
  /** Gets all addresses that are admitted now. */
  onChange(addresses: readonly string[]): void;
}

interface TemporaryAdmission {
  /** Whether `peer` is admitted temporarily. Resolves after `onChange` has been called. Never rejects. */
  ask(peer: UnclearPeer): Promise<boolean>;
  stop(): void;
}

interface LetIn {
  readonly sinceMs: number;
  readonly untilMs: number;
  /** No member's name was known to ask for, so the address may have a new owner. That risk is taken only while DNS has never answered. */
  readonly isUnnamed: boolean;
}

export function createTemporaryAdmission(options: TemporaryAdmissionOptions): TemporaryAdmission {
  const { clock, windowMs, remembering } = options;
  const letIn = new Map<string, LetIn>();
  const share = shareAnswers<boolean>();
  let cancel: (() => void) | undefined;

  /** DNS alone decides once its answer can no longer come from a stale cache. */
  const hasDns = (sinceMs: number): boolean => {
    const answeredMs = options.answeredMs();
    return answeredMs !== undefined && clock.now() - Math.max(sinceMs, answeredMs) >= DNS_AGE_MS;
  };
  const hasAnswered = () => options.answeredMs() !== undefined;
  const publish = () => options.onChange([...letIn.keys()]);
  const look = () => {
    cancel = undefined;
    const before = letIn.size;
    for (const [address, { sinceMs, untilMs, isUnnamed }] of letIn) {
      const hasExpired = clock.now() >= untilMs || (isUnnamed ? hasAnswered() : hasDns(sinceMs));
      if (hasExpired || options.isListedPod(address)) letIn.delete(address);
    }
    if (letIn.size < before) publish();
    if (letIn.size > 0) cancel = clock.after(LOOK_EVERY_MS, look);
  };
  const admit = (address: string, forMs: number, isUnnamed = false) => {
    const isNew = !letIn.delete(address);
    letIn.set(address, { sinceMs: clock.now(), untilMs: clock.now() + forMs, isUnnamed });
    const [oldest] = letIn.keys();
    if (letIn.size > LET_IN_MAX && oldest !== undefined) letIn.delete(oldest);
    if (isNew) publish();
    cancel ??= clock.after(LOOK_EVERY_MS, look);
  };

  /** Asks the remembered members by name, and the fence at the address. */
  const askFor = async (address: string, members: Remembered['members']): Promise<boolean> => {
    const outcome = await options.call(
      address,
      members.map((member) => ({ ...member, address })),
    );
    if (outcome === 'answered') {
      remembering.confirm(address);
      // The member is asked again before the memory of it gets too old.
      admit(address, windowMs / 2);
    } else if (members.length > 0 && (outcome === 'unable' || outcome === 'late')) admit(address, UNASKED_MS);
    else return false;
    return true;
  };
  const inquire = async ({ address, reached }: UnclearPeer): Promise<boolean> => {
    const known = hasDns(Number.NEGATIVE_INFINITY) ? undefined : remembering.of(address);
    const members = known?.members ?? [];
    if (known !== undefined && members.length === 0 && !hasAnswered()) {
      admit(address, known.atMs + windowMs - clock.now(), true);
      return true;
    }
    // One forged datagram must not make the fence connect to an address.
    return reached || members.length > 0 ? askFor(address, members) : false;
  };
  return {
    async ask(peer) {
      const { address, reached } = peer;
      if (!options.byListing() || options.isNamed(address)) return false;
      return share(`${address} ${reached}`, () => inquire(peer));
    },
    stop: () => cancel?.(),
  };
}

interface LabelCheckOptions {
  /** Opens a round of labelled pings; undefined while nobody can be pinged, and where our own frames carry no label. */
  round(): PingRound | undefined;
  /** The gossip port of peers that no gossip names. */
  readonly port: number;
  /** When the address last showed the own label; 0: never. */
  ownLabelMs(address: string): number;
  now(): number;
}

/**
 * Tells whether a fence at the address adds our label to the answer of a ping. A restarted fence without DNS knows nobody. That a datagram shows the label
 * proves nothing, because its source may be forged; an answer does.
 */
export function createLabelCheck(options: LabelCheckOptions): (address: string) => Promise<boolean> {
  return async (address) => {
    const round = options.round();
    const askedMs = options.now();
    const answer = await round?.packet?.({ name: undefined, address, port: options.port });
    round?.close();
    if (answer?.outcome !== 'answered') return false;
    return answer.label === 'own' || options.ownLabelMs(address) >= askedMs;
  };
}
