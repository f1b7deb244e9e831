/** Stores the members' addresses in the state file, and restores them at startup. */

import { type Clock, every } from '../../base/process/clock.ts';
import type { IndirectJoins } from '../../core/gossip/indirect-joins.ts';
import {
  type RememberedAddress,
  type RememberSources,
  sameMembers,
  updateRemembered,
} from '../adoption/readiness/remembered.ts';
import type { RingMemory } from '../adoption/state-format.ts';

/** How often to check whether members have joined or left. If they have, the file is written immediately. */
export const MEMBERS_CHECK_INTERVAL_MS = 10_000;

/** The file is also rewritten after this fraction of `memory.window`, to keep its timestamps recent. */
const WRITE_AFTER = 0.1;

export interface RememberedMembersOptions {
  readonly clock: Clock;
  readonly windowMs: number;
  /** The content of the state file at startup. */
  readonly before: RingMemory;
  currentFacts(): Pick<RememberSources, 'evidence' | 'isShared' | 'ownMs' | 'holderOf'>;
  /**
   * Whether DNS has responded since startup. Until then, the fence allows every address in the state file. So during
   * that time, the fence does not refresh a stored address's timestamp merely because the address is allowed.
   */
  answered(): boolean;
  /** While the fence rests (fence/scan-throttle.ts), no member has joined or left since the last check. */
  isResting?(): boolean;
  transport(): RingMemory['transport'];
  app(): RingMemory['app'];
  labelVerification(): RingMemory['labelVerification'];
  appPort(): RingMemory['appPort'];
  /**
   * The store of indirect joins, which go through an address such as a load balancer's. At startup, the joins from the
   * state file are added to it. Undefined while inspection is off.
   */
  readonly joins?: Pick<IndirectJoins, 'all' | 'add'> | undefined;
  save(ring: RingMemory): void;
}

export interface RememberedMembers {
  /** Returns the entry for `address`, unless the entry is older than `windowMs`. */
  of(address: string): RememberedAddress | undefined;
  all(): readonly RememberedAddress[];
  /** Records that the stored member at `address` responded to a ping that was addressed to its name. */
  confirm(address: string): void;
  start(): void;
  /** Stops, and writes the file one last time. */
  stop(): void;
}

export function createRememberedMembers(options: RememberedMembersOptions): RememberedMembers {
  const { clock, windowMs, before } = options;
  const startedMs = clock.now();
  const isValid = ({ atMs }: RememberedAddress) => clock.now() - atMs <= windowMs;
  // If the wall clock was set back, a stored timestamp can be in the future. Drop the entry if it is more than
  // `windowMs` ahead. Otherwise, replace its timestamp with the current time.
  const sane = before.addresses.filter(({ atMs }) => atMs - startedMs <= windowMs);
  let known = new Map(sane.map((row) => [row.address, { ...row, atMs: Math.min(row.atMs, startedMs) }]));
  let written: ReadonlyMap<string, RememberedAddress> = known;
  let writtenMs = Number.NEGATIVE_INFINITY;
  let writtenApp = before.app;
  let writtenVerification = before.labelVerification;
  let writtenAppPort = before.appPort;
  let writtenJoins = before.joins ?? [];
  for (const join of writtenJoins) options.joins?.add(join);
  const joins = () => options.joins?.all() ?? [];
  let cancel = () => {};

  const renew = () => {
    const isCertain = (address: string) => options.answered() || !known.has(address);
    known = updateRemembered({ ...options.currentFacts(), nowMs: clock.now(), windowMs, before: known, isCertain });
  };
  const write = () => {
    written = known;
    writtenMs = clock.now();
    writtenApp = options.app();
    writtenVerification = options.labelVerification();
    writtenAppPort = options.appPort();
    writtenJoins = joins();
    const transport = options.transport() ?? before.transport;
    options.save({
      transport,
      addresses: [...known.values()],
      ...(writtenAppPort && { appPort: writtenAppPort }),
      ...(writtenApp && { app: writtenApp }),
      ...(writtenVerification && { labelVerification: writtenVerification }),
      ...(writtenJoins.length > 0 && { joins: writtenJoins }),
    });
  };
  const saveIfChanged = () => {
    const isDue = clock.now() - writtenMs >= windowMs * WRITE_AFTER;
    if (isDue || !options.isResting?.()) renew();
    const isChanged =
      !sameMembers(known, written) ||
      options.app() !== writtenApp ||
      options.labelVerification() !== writtenVerification ||
      options.appPort() !== writtenAppPort ||
      JSON.stringify(joins()) !== JSON.stringify(writtenJoins);
    if (isChanged || isDue) write();
  };
  return {
    of(address) {
      const row = known.get(address);
      return row !== undefined && isValid(row) ? row : undefined;
    },
    all: () => [...known.values()].filter(isValid),
    confirm(address) {
      const row = known.get(address);
      if (row !== undefined) known.set(address, { ...row, atMs: clock.now() });
    },
    start() {
      // All fences of a process check at the same moment, so that they share one write of the file.
      cancel = every(clock, MEMBERS_CHECK_INTERVAL_MS, saveIfChanged);
    },
    stop() {
      cancel();
      renew();
      write();
    },
  };
}
