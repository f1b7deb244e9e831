/**
 * Grants allowances to members that DNS or the API server does not list yet, or cannot list because it is down. An
 * address qualifies if a fence of our ring runs there, if it responds with our cluster label, or if a member that the
 * state file lists there responds to a ping. Members ignore pings with another member's name, so that ping is safe even
 * if the address was reassigned.
 */

import type { Clock } from '../../base/process/clock.ts';
import { DNS_AGE_MS } from '../../core/policy/admission.ts';
import { AGE_UNKNOWN, type Claim } from '../../core/policy/allowances.ts';
import type { AllowanceTable } from '../../inputs/discovery/allowance-table.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import type { IdentityProbe, IdentityProbeOptions } from '../probe/identity-probe.ts';
import type { PingRound, ProbeTarget } from '../probe/prober.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';
import type { RememberedMembers } from './remembered-members.ts';

/**
 * How long a member from the state file is allowed if the fence could not verify it. This happens if the fence could
 * not send the ping, or was too starved of CPU to receive the response. Another ping may succeed shortly afterwards.
 */
const UNVERIFIED_TTL_MS = 5_000;

export interface TemporaryAdmissionOptions {
  readonly clock: Clock;
  readonly windowMs: number;
  readonly rememberedMembers: Pick<RememberedMembers, 'of' | 'confirm'>;
  readonly allowances: Pick<AllowanceTable, 'grant' | 'holderOf'>;
  readonly checks: AddressChecks;
  /** Whether the address is on the allowlist. True for every address if the fence's current stage rejects nothing. */
  isAllowlisted(address: string): boolean;
  /** Whether the allowlist depends on DNS or the API server. */
  byListing(): boolean;
  /** When every source of the allowlist had responded at least once. Undefined until then. */
  answeredMs(): number | undefined;
}

/** The ways to find out who has an address. No promise rejects. */
export interface AddressChecks {
  /** Whether the fence knows the ring's pods by UID, as it does in a gateway. */
  readonly knowsPods: boolean;
  createProbe(secondaryChecks: IdentityProbeOptions['secondaryChecks']): IdentityProbe;
  respondsWithOwnLabel(address: string): Promise<boolean>;
  fenceClaim(address: string): Promise<Claim | undefined>;
  /** Whether the claim is credible, given what the API server shows. */
  accepts(claim: Claim): Promise<boolean>;
}

interface TemporaryAdmission {
  /** Checks `peer`, and resolves to true after granting it an allowance. Never rejects. */
  lookUp(peer: UnclearPeer): Promise<boolean>;
}

interface StoredAddress {
  readonly claim: Claim;
  readonly members: readonly ProbeTarget[];
  readonly atMs: number;
}

export function createTemporaryAdmission(options: TemporaryAdmissionOptions): TemporaryAdmission {
  const { clock, windowMs, rememberedMembers, allowances, checks } = options;
  const share = createSingleFlight<boolean>();

  /** A force-deleted pod's app may still respond to a ping, so the stored members count only while their pod exists. */
  const findStored = async (address: string): Promise<StoredAddress | undefined> => {
    const answeredMs = options.answeredMs();
    const areSourcesCurrent = answeredMs !== undefined && clock.now() - answeredMs >= DNS_AGE_MS;
    const row = areSourcesCurrent ? undefined : rememberedMembers.of(address);
    if (row === undefined) return undefined;
    const claim = { address, holder: row.pod ?? allowances.holderOf(address, row.atMs), asOfMs: AGE_UNKNOWN };
    const members = row.members.map((member) => ({ ...member, address }));
    return (await checks.accepts(claim)) ? { claim, members, atMs: row.atMs } : undefined;
  };

  const verify = async (address: string, stored: StoredAddress | undefined): Promise<boolean> => {
    const askedMs = clock.now();
    let ofFence: Claim | undefined;
    let accepted: Claim | undefined;
    const accept = async (claim: Claim | undefined): Promise<boolean> => {
      if (claim === undefined || !(await checks.accepts(claim))) return false;
      accepted ??= claim;
      return true;
    };
    const byFence = async (): Promise<boolean> => {
      ofFence = await checks.fenceClaim(address);
      return accept(ofFence);
    };
    // A cluster label names no pod, so attribute it to the fence's pod, or else to a pod that had the address recently.
    const byLabel = async (): Promise<boolean> =>
      (await checks.respondsWithOwnLabel(address)) &&
      accept(ofFence ?? { address, holder: allowances.holderOf(address, askedMs), asOfMs: askedMs });
    // The label is cheaper to check, but only the fence can name the holder.
    const probe = checks.createProbe(checks.knowsPods ? [byFence, byLabel] : [byLabel, byFence]);
    const outcome = await probe(address, stored?.members ?? []);
    const claim = accepted ?? stored?.claim;
    if (claim === undefined) return false;
    if (outcome === 'answered') {
      rememberedMembers.confirm(address);
      // The member's entry in the state file expires after memory.window. Allow the member for only half of that time,
      // so that the fence pings the member again before the entry expires.
      return allowances.grant(claim, 'probe', windowMs / 2);
    }
    return (outcome === 'unable' || outcome === 'late') && allowances.grant(claim, 'probe', UNVERIFIED_TTL_MS);
  };

  const inquire = async ({ address, reached }: UnclearPeer): Promise<boolean> => {
    const stored = await findStored(address);
    if (stored !== undefined && stored.members.length > 0) return verify(address, stored);
    if (stored !== undefined && allowances.grant(stored.claim, 'unnamed', stored.atMs + windowMs - clock.now()))
      return true;
    // A datagram's source address can be forged, so a single datagram must not make the fence connect to an address.
    // Without stored members, verify the address only if the peer is certainly real (`reached`).
    return reached && verify(address, undefined);
  };

  return {
    async lookUp(peer) {
      const { address, reached } = peer;
      if (!options.byListing() || options.isAllowlisted(address)) return false;
      return share(`${address} ${reached}`, () => inquire(peer));
    },
  };
}

interface LabelCheckOptions {
  /**
   * Prepares pings that carry the cluster label. Returns undefined while pinging is not possible, or if our own frames
   * carry no label.
   */
  round(): PingRound | undefined;
  portAt(address: string): number;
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
    const answer = await round?.packet?.({ name: undefined, address, port: options.portAt(address) });
    if (answer?.outcome !== 'answered') return false;
    return answer.label === 'own' || options.ownLabelMs(address) >= askedMs;
  };
}
