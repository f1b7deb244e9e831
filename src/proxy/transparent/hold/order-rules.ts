/** The kernel rules that execute a fence's commands (messages.ts). */
import {
  FACTS,
  factOrder,
  type KernelNote,
  NOTES,
  NUMBER_AT,
  NUMBER_BITS,
  ORDER,
  ORDER_AT,
  PORT_AT,
  testOrder,
  writeOrder,
} from './messages.ts';
import { chain, FACT, FAMILIES, type HoldOptions, payloadField, type RuleFamily } from './rule-parts.ts';

/**
 * Returns the chains that count packets. A fence lacks the capability to read nft counters, so the chains count with
 * `numgen` instead. Each chain writes its count into the packet mark of every packet that traverses it.
 */
export function counterChains(port: number): readonly string[] {
  return ['passed', 'dropped', 'in_kernel'].map((name) =>
    chain(`${name}_${port}`, ['meta mark set numgen inc mod 4294967295']),
  );
}

export function orderChains(port: number): readonly string[] {
  const on = (order: number, action: string) => `${payloadField(ORDER_AT, 1)} ${order} ${action}`;
  const fact = (verb: string, name: string) => `${verb} @${name}_${port} { ${FACT} }`;
  const aboutMembers = ({ ip, v }: RuleFamily) => {
    const change = (verb: string, name: string) => `${verb} @${name}${v}_${port} { ${ip} daddr }`;
    const hasNoMarks = `${ip} daddr != @marking${v}_${port}`;
    return [
      on(ORDER.addMember, change('update', 'members')),
      // The nftables set `marking` lists the members that send DSCP marks. Its entries expire after MEMBER_TIMEOUT. In
      // a large ring, two members may exchange no traffic for longer than that. So if the member is already in
      // `marking`, the `addMember` command also restarts its timeout there. The same holds for `restoring`.
      ...['marking', 'restoring'].map((name) =>
        on(ORDER.addMember, `${ip} daddr @${name}${v}_${port} ${change('update', name)}`),
      ),
      on(ORDER.doubtMember, `${hasNoMarks} ${change('delete', 'members')}`),
      ...[ORDER.addMember, ORDER.doubtMember].map((order) => on(order, `${hasNoMarks} meta mark set 0x0 accept`)),
      ...['members', 'marking', 'restoring', 'away_peers', 'tagged'].map((name) =>
        on(ORDER.removeMember, change('delete', name)),
      ),
    ];
  };
  const write = (note: KernelNote) =>
    ['delete', 'add'].map((verb) => `${verb} @${note}_${port} { ${FACT} : meta mark }`);
  const writeNumber = (note: KernelNote) => ['jump number_to_mark', ...write(note)];
  const notes = NOTES.flatMap((note) => [
    ...writeNumber(note).map((action) => on(writeOrder(note), action)),
    on(testOrder(note), `meta mark set ${FACT} map @${note}_${port} goto test_bits`),
    on(testOrder(note), 'accept'),
  ]);
  return [
    // The most frequent commands come first.
    chain(`orders_${port}`, [
      on(ORDER.renew, `${FACT} @greeted_${port} ${fact('update', 'lease')} drop`),
      ...[ORDER.renew, ORDER.renewAndNote, ORDER.testGreeted].map((order) =>
        on(order, `${FACT} != @greeted_${port} accept`),
      ),
      ...[fact('update', 'lease'), ...writeNumber('lastRenewal'), 'drop'].map((action) =>
        on(ORDER.renewAndNote, action),
      ),
      ...FAMILIES.flatMap(aboutMembers),
      on(ORDER.addMember, 'drop'),
      ...FACTS.map((name) => on(factOrder(name, true), fact('update', name))),
      ...FACTS.map((name) => on(factOrder(name, false), fact('delete', name))),
      ...[`jump passed_${port}`, ...write('count')].map((action) => on(ORDER.countPassed, action)),
      ...[`jump dropped_${port}`, ...write('count')].map((action) => on(ORDER.countDropped, action)),
      on(ORDER.openKernelPath, fact('update', 'kernel_path')),
      on(ORDER.closeKernelPath, fact('delete', 'kernel_path')),
      ...[`jump in_kernel_${port}`, ...write('count')].map((action) => on(ORDER.countInKernel, action)),
      on(ORDER.reportPortClosed, fact('update', 'closed')),
      on(ORDER.reportPortOpen, fact('delete', 'closed')),
      ...notes,
      'drop',
    ]),
  ];
}

export function sharedOrderChains({ fences }: HoldOptions): readonly string[] {
  const bits = Array.from({ length: NUMBER_BITS }, (_, bit) => ({
    byte: payloadField(NUMBER_AT + bit, 1),
    value: 2 ** bit,
  }));
  return [
    chain('orders', [...fences.map(({ port }) => `${payloadField(PORT_AT, 2)} ${port} goto orders_${port}`), 'accept']),
    chain('number_to_mark', [
      'meta mark set 0x0',
      ...bits.map(({ byte, value }) => `${byte} 1 meta mark set meta mark | ${value}`),
    ]),
    chain('test_bits', [
      ...bits.map(({ byte, value }) => `${byte} 1 meta mark & ${value} != 0 drop`),
      'meta mark set 0x0 accept',
    ]),
  ];
}
