import t from 'tap';
import { readKernelCounters } from '../../../src/control/health/kernel-counters.ts';
import {
  FAULT_EXPLAINS_MS,
  FAULT_SHOWN_MS,
  LocalFaults,
  localCauseOf,
} from '../../../src/control/health/local-faults.ts';
import { createAppHealth } from '../../../src/proxy/app.ts';
import type { Fault } from '../../../src/proxy/contract.ts';

const CONNTRACK_HEAD =
  'entries  clashres found new invalid ignore delete chainlength insert insert_failed drop early_drop icmp_error  expect_new expect_create expect_delete search_restart';
const UDP_HEAD =
  'InDatagrams NoPorts InErrors OutDatagrams RcvbufErrors SndbufErrors InCsumErrors IgnoredMulti MemErrors';

function countersOf({ failedInserts = 0, drops = 0, overflows = 0 }) {
  const cpu = (...counts: number[]) =>
    [9, 0, 0, 0, 0, 0, 0, 0, 0, ...counts, 0, 0, 0, 0, 0, 0].map((n) => n.toString(16).padStart(8, '0')).join(' ');
  const directory = t.testdir({
    stat: { nf_conntrack: `${CONNTRACK_HEAD}\n${cpu(0, 1)}\n${cpu(failedInserts, drops)}\n` },
    snmp: `Udp: ${UDP_HEAD}\nUdp: 145 0 0 146 ${overflows} 0 0 0 0\nUdpLite: ${UDP_HEAD}\nUdpLite: 0 0 0 0 7 0 0 0 0\n`,
  });
  return readKernelCounters(directory);
}

t.test("only an increase of the kernel's counters is a cause, and only of a symptom that fits", async (t) => {
  const causesAfter = (counts: Parameters<typeof countersOf>[0], symptom: 'none' | 'pings' | 'other') => {
    const faults = new LocalFaults();
    faults.noteCounters(countersOf({ drops: 9, overflows: 5 }), 0);
    faults.noteCounters(countersOf({ drops: 9, overflows: 5, ...counts }), 3_000);
    return faults.read(symptom, 3_000).map(({ cause }) => cause);
  };
  t.strictSame(causesAfter({}, 'pings'), []);
  t.strictSame(causesAfter({ drops: 10 }, 'other'), ['conntrack_full']);
  t.strictSame(causesAfter({ drops: 10 }, 'none'), []);
  t.strictSame(causesAfter({ drops: 10, failedInserts: 1 }, 'other'), [], 'a race is not a full table');
  t.strictSame(causesAfter({ overflows: 6 }, 'pings'), ['udp_overflow']);
  t.strictSame(causesAfter({ overflows: 6 }, 'other'), []);
});

t.test('a fence without descriptors reports that, and does not blame its app', async (t) => {
  const reported: Fault[] = [];
  const health = createAppHealth({ onFault: (fault) => reported.push(fault) });
  health.connected();
  health.failed('socket: EMFILE');
  t.strictSame([health.up(), reported.map(localCauseOf)], [true, ['EMFILE']]);
  const faults = new LocalFaults();
  faults.note('EMFILE', 0);
  t.strictSame([faults.read('none', FAULT_SHOWN_MS).length, faults.read('none', FAULT_SHOWN_MS + 1).length], [1, 0]);
});

t.test('a fault explains symptoms for some minutes, but an increase of unknown age explains none', async (t) => {
  const counters = { conntrackDrops: 0, conntrackFailedInserts: 0, conntrackEvictions: 0, udpOverflows: 0 };
  const isCause = (betweenSamplesMs: number, laterMs: number) => {
    const faults = new LocalFaults();
    faults.noteCounters(counters, 0);
    faults.noteCounters({ ...counters, conntrackEvictions: 1 }, betweenSamplesMs);
    return faults.read('other', betweenSamplesMs + laterMs).length > 0;
  };
  t.strictSame([isCause(30_000, 0), isCause(30_001, 0)], [true, false]);
  t.strictSame([isCause(0, FAULT_EXPLAINS_MS), isCause(0, FAULT_EXPLAINS_MS + 1)], [true, false]);
});
