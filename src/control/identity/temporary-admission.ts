/**
 * While DNS is unavailable or stale, this module temporarily allows some addresses that are not on the allowlist. An
 * address qualifies in two cases. Either a fence of our ring confirms the address, or the state file lists a member at
 * the address and that member responds to a ping. The ping carries the member's name, and members ignore pings with
 * another member's name. So the ping is safe even if the address was reassigned.
 */

import type { Clock } from '../../base/process/clock.ts';
import { DNS_AGE_MS } from '../../core/policy/admission.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import type { RememberedAddress } from '../adoption/readiness/remembered.ts';
import type { IdentityProbe } from '../probe/identity-probe.ts';
import type { PingRound } from '../probe/prober.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';
import type { RememberedMembers } from './remembered-members.ts';

/**
 * How long a member from the state file is allowed if the fence could not verify it. This happens if the fence could
 * not send the ping, or was too starved of CPU to receive the response. Another ping may succeed shortly afterwards.
 */
const UNVERIFIED_TTL_MS = 5_000;
/** How often expired entries are removed. */
const EXPIRY_INTERVAL_MS = 1_000;
/** The maximum number of temporarily allowed addresses. The oldest is dropped first. */
const ALLOWED_MAX = 10_000;

interface TemporaryAdmissionOptions {
  readonly clock: Clock;
  readonly windowMs: number;
  readonly rememberedMembers: Pick<RememberedMembers, 'of' | 'confirm'>;
  /** Whether the address is on the allowlist. True for every address if the fence's current stage rejects nothing. */
  isAllowlisted(address: string): boolean;
  /**
   * Whether the API server lists a pod of the ring at the address. If so, the temporary entry is removed, so that it
   * cannot outlast the pod.
   */
  isListedPod(address: string): boolean;
  /**
   * Whether the API server has shown that the stored member no longer has the address. A force-deleted pod's app may
   * still respond there, so a response to a ping does not prove otherwise.
   */
  hasLostAddress(address: string): boolean;
  /** Whether the allowlist depends on DNS or the API server. */
  byListing(): boolean;
  /**
   * The time by which every source of the allowlist (DNS, the API server) had responded at least once. Undefined until
   * then.
   */
  answeredMs(): number | undefined;
  readonly probeIdentity: IdentityProbe;
  /** Called with all addresses that are temporarily allowed now. */
  onChange(addresses: readonly string[]): void;
}

interface TemporaryAdmission {
  /**
   * Checks `peer`, and resolves to true if the peer is temporarily allowed. Any resulting call of `onChange` happens
   * before the promise resolves. Never rejects.
   */
  lookUp(peer: UnclearPeer): Promise<boolean>;
  stop(): void;
}

interface TemporaryEntry {
  readonly sinceMs: number;
  readonly untilMs: number;
  /**
   * True if the state file has the address but no member name, so the fence allowed the address without pinging it. The
   * address may have been reassigned, so it stays allowed only until DNS first responds.
   */
  readonly isUnnamed: boolean;
}

export function createTemporaryAdmission(options: TemporaryAdmissionOptions): TemporaryAdmission {
  const { clock, windowMs, rememberedMembers } = options;
  const allowed = new Map<string, TemporaryEntry>();
  const share = createSingleFlight<boolean>();
  let cancel: (() => void) | undefined;

  /**
   * Whether DNS is now up to date, so that an address that was temporarily allowed at `sinceMs` no longer needs that
   * exception. DNS responses may come from a cache. So DNS_AGE_MS must have passed both since `sinceMs` and since the
   * first DNS response.
   */
  const hasDns = (sinceMs: number): boolean => {
    const answeredMs = options.answeredMs();
    return answeredMs !== undefined && clock.now() - Math.max(sinceMs, answeredMs) >= DNS_AGE_MS;
  };
  const hasAnswered = () => options.answeredMs() !== undefined;
  const publish = () => options.onChange([...allowed.keys()]);
  const removeExpired = () => {
    cancel = undefined;
    const before = allowed.size;
    for (const [address, { sinceMs, untilMs, isUnnamed }] of allowed) {
      const hasExpired = clock.now() >= untilMs || (isUnnamed ? hasAnswered() : hasDns(sinceMs));
      if (hasExpired || options.isListedPod(address)) allowed.delete(address);
    }
    if (allowed.size < before) publish();
    if (allowed.size > 0) cancel = clock.after(EXPIRY_INTERVAL_MS, removeExpired);
  };
  const admit = (address: string, forMs: number, isUnnamed = false) => {
    const isNew = !allowed.delete(address);
    allowed.set(address, { sinceMs: clock.now(), untilMs: clock.now() + forMs, isUnnamed });
    const [oldest] = allowed.keys();
    if (allowed.size > ALLOWED_MAX && oldest !== undefined) allowed.delete(oldest);
    if (isNew) publish();
    cancel ??= clock.after(EXPIRY_INTERVAL_MS, removeExpired);
  };

  /**
   * Pings each member that the state file lists at the address, using the member's name. Also queries the fence there.
   */
  const verify = async (address: string, members: RememberedAddress['members']): Promise<boolean> => {
    const outcome = await options.probeIdentity(
      address,
      members.map((member) => ({ ...member, address })),
    );
    if (outcome === 'answered') {
      rememberedMembers.confirm(address);
      // The member's entry in the state file expires after memory.window. Allow the member for only half of that time,
      // so that the fence pings the member again before the entry expires.
      admit(address, windowMs / 2);
    } else if (members.length > 0 && (outcome === 'unable' || outcome === 'late')) admit(address, UNVERIFIED_TTL_MS);
    else return false;
    return true;
  };
  const inquire = async ({ address, reached }: UnclearPeer): Promise<boolean> => {
    const isOutdated = hasDns(Number.NEGATIVE_INFINITY) || options.hasLostAddress(address);
    const known = isOutdated ? undefined : rememberedMembers.of(address);
    const members = known?.members ?? [];
    if (known !== undefined && members.length === 0 && !hasAnswered()) {
      admit(address, known.atMs + windowMs - clock.now(), true);
      return true;
    }
    // A datagram's source address can be forged, so a single datagram must not make the fence connect to an address.
    // Verify the address only if the peer is certainly real (`reached`), or if the state file lists members there.
    return reached || members.length > 0 ? verify(address, members) : false;
  };
  return {
    async lookUp(peer) {
      const { address, reached } = peer;
      if (!options.byListing() || options.isAllowlisted(address)) return false;
      return share(`${address} ${reached}`, () => inquire(peer));
    },
    stop: () => cancel?.(),
  };
}

interface LabelCheckOptions {
  /**
   * Opens the sockets for one batch of pings that carry the cluster label. Returns undefined while pinging is not
   * possible, or if our own frames carry no label.
   */
  round(): PingRound | undefined;
  /** The gossip port to use for peers that gossip does not list. */
  readonly port: number;
  /** When the address last sent our label, or 0 if never. */
  ownLabelMs(address: string): number;
  now(): number;
}

/**
 * Returns a function that pings an address and checks whether the response carries our label, which a fence of our ring
 * would add. A restarted fence without DNS has no other way to recognise members. It must send its own ping, because an
 * unsolicited datagram with our label may have a forged source address.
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
