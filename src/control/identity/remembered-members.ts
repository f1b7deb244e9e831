/** Keeps the members' addresses in the state file, and reads them at the start. */

import { type Clock, every } from '../../base/process/clock.ts';
import type { IndirectJoins } from '../../core/gossip/indirect-joins.ts';
import { type Remembered, type RingNow, remember, sameMembers } from '../adoption/readiness/remembered.ts';
import type { RingMemory } from '../adoption/state-file.ts';

/** How often it is checked whether members came or went, ms. If so, the file is written at once. */
export const LOOK_EVERY_MS = 10_000;

/** Without such a change it is written after this share of the window, so that its times do not get too old. */
const WRITE_AFTER = 0.1;

export interface RememberedMembersOptions {
  readonly clock: Clock;
  readonly windowMs: number;
  /** What the state file had at the start. */
  readonly before: RingMemory;
  now(): Pick<RingNow, 'evidence' | 'isShared' | 'ownMs'>;
  /** Whether DNS has answered since the start. Until then members are admitted from memory, which is no new evidence. */
  answered(): boolean;
  /** Whether no member can have come or gone since the last look. */
  isResting?(): boolean;
  transport(): RingMemory['transport'];
  app(): RingMemory['app'];
  appPort(): RingMemory['appPort'];
  /** It is given the joins of `before`. Undefined while inspection is off. */
  readonly joins?: Pick<IndirectJoins, 'all' | 'add'> | undefined;
  save(ring: RingMemory): void;
}

export interface RememberedMembers {
  /** What is remembered of `address` within the window. */
  of(address: string): Remembered | undefined;
  all(): readonly Remembered[];
  /** Notes that a remembered member at `address` answered to its name. */
  confirm(address: string): void;
  start(): void;
  /** Writes the file once more. */
  stop(): void;
}

export function createRememberedMembers(options: RememberedMembersOptions): RememberedMembers {
  const { clock, windowMs, before } = options;
  const startedMs = clock.now();
  const isValid = ({ atMs }: Remembered) => clock.now() - atMs <= windowMs;
  // If the wall clock was put back, times lie in the future. They count as now, or not at all beyond the window.
  const sane = before.addresses.filter(({ atMs }) => atMs - startedMs <= windowMs);
  let known = new Map(sane.map((row) => [row.address, { ...row, atMs: Math.min(row.atMs, startedMs) }]));
  let written: ReadonlyMap<string, Remembered> = known;
  let writtenMs = Number.NEGATIVE_INFINITY;
  let writtenApp = before.app;
  let writtenAppPort = before.appPort;
  let writtenJoins = before.joins ?? [];
  for (const join of writtenJoins) options.joins?.add(join);
  const joins = () => options.joins?.all() ?? [];
  let cancel = () => {};

  const renew = () => {
    const isCertain = (address: string) => options.answered() || !known.has(address);
    known = remember({ ...options.now(), nowMs: clock.now(), windowMs, before: known, isCertain });
  };
  const write = () => {
    written = known;
    writtenMs = clock.now();
    writtenApp = options.app();
    writtenAppPort = options.appPort();
    writtenJoins = joins();
    const transport = options.transport() ?? before.transport;
    options.save({
      transport,
      addresses: [...known.values()],
      ...(writtenAppPort && { appPort: writtenAppPort }),
      ...(writtenApp && { app: writtenApp }),
      ...(writtenJoins.length > 0 && { joins: writtenJoins }),
    });
  };
  const look = () => {
    const isDue = clock.now() - writtenMs >= windowMs * WRITE_AFTER;
    if (isDue || !options.isResting?.()) renew();
    const isChanged =
      !sameMembers(known, written) ||
      options.app() !== writtenApp ||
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
      // All fences of a process look at the same moment, so that they share a write of the file.
      cancel = every(clock, LOOK_EVERY_MS, look);
    },
    stop() {
      cancel();
      renew();
      write();
    },
  };
}
