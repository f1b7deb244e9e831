/** `/api/v1/members` and what the status says of the ring, over a ring that merged. */
import t from 'tap';
import type { Status } from '../../../src/control/api/status.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { route } from '../../../src/report/admin/routes.ts';
import type { StateChange } from '../../control/fence/state-kit.ts';
import { START_MS } from '../../core/gossip/frames.ts';
import { alive, mergedRing } from '../../core/gossip/merged-ring.ts';
import { lacks, matches } from '../../matches.ts';
import { adminFence, processOf, request } from './helpers.ts';

const merged = (ring = mergedRing(), nowMs = START_MS + 60_000, change: StateChange = {}) =>
  adminFence({ ...change, context: { now: () => nowMs }, inspection: { ...change.inspection, gossip: ring } });
const get = async (path: string, ...fences: FenceState[]) => {
  const { status, body } = await route(processOf(...fences), request(path), '');
  return { status, value: JSON.parse(body) };
};

t.test('members, foreigners, keys, instances, findings', async (t) => {
  const { value } = await get('/api/v1/members', merged());
  const [fence] = value.fences;
  t.equal(fence.name, 'traces');
  const { ring } = fence;
  t.strictSame(
    ring.members.rows.map(({ name, state }: { name: string; state: string }) => `${name} ${state}`),
    ['a-1 alive', 'a-2 alive', 'b\\x07\\x221 alive', 'a-3 dead'],
    'those that are gone come last',
  );
  t.strictSame(ring.members.rows[1], {
    name: 'a-2',
    address: '10.0.0.2',
    port: 7946,
    state: 'alive',
    stateSince: '1970-01-01T00:16:40.000Z',
    incarnation: 1,
    protocol: { min: 1, max: 5, current: 2 },
    delegate: { min: 0, max: 0, current: 0 },
    meta: '\\x01\\x01\\x04east',
    zone: 'east',
    role: 'member',
    firstSeen: '1970-01-01T00:16:40.000Z',
    lastSeen: '1970-01-01T00:16:40.000Z',
    lastHeard: '1970-01-01T00:16:40.000Z',
    labelState: 'none',
    sealForm: null,
    app: false,
    fenced: null,
    outside: null,
    foreignLabel: null,
    belongs: 'unknown',
    evidence: 'No recent traffic was seen from it.',
  });
  matches(t, ring.members.rows[2], {
    outside: 'address',
    foreignLabel: 'green',
    belongs: 'foreign',
    zone: null,
    role: null,
    fenced: null,
  });
  matches(t, ring.foreign, {
    total: 1,
    rows: [
      {
        name: 'b\\x07\\x221',
        address: '10.0.0.9',
        label: 'green',
        own: false,
        broughtBy: { peer: '10.0.0.9:50001', message: 'pushPull', rejected: true },
      },
    ],
  });
  matches(t, ring.kvKeys, { total: 1, rows: [{ key: 'collectors/ring', codec: 'ringDesc', unreadable: 0 }] });
  matches(t, ring.instances, {
    total: 1,
    rows: [{ id: 'ingester-1', address: '10.0.0.1:9095', zone: 'east', state: 'ACTIVE', heartbeat: 1_000 }],
  });
  matches(t, ring.alarms, {
    total: 1,
    rows: [{ text: /^RINGS MERGE/, label: 'green', broughtBy: { peer: '10.0.0.2:7946', message: 'alive' } }],
  });
  matches(t, ring.warnings, { total: 1, rows: [{ kind: 'member', outside: 'address', key: null }] });
  matches(t, ring, { canTellMerges: true, warmingUp: false });
  lacks(t, JSON.stringify(value), /\\u0007/, 'nothing that others chose reaches a terminal');
});

t.test('the answer is bounded', async (t) => {
  const ring = createGossipView({
    startedMs: START_MS,
    identity: { cidrs: [], names: [] },
    graceMs: 0,
    proven: () => false,
  });
  for (let i = 0; i < 3_000; i++) {
    ring.message(
      {
        atMs: START_MS,
        direction: 'inbound',
        transport: 'native',
        kind: 'packet',
        peer: { address: '10.0.0.1', port: 1 },
        labelState: 'own',
        label: Buffer.from('blue'),
        rejected: false,
        answer: false,
      },
      alive(`m-${i}`, i % 250),
    );
  }
  const rows = async (query: string) => {
    const { value } = await get(`/api/v1/members${query}`, merged(ring));
    return value.fences[0].ring.members;
  };
  matches(t, await rows(''), { total: 3_000, rows: { length: 1_000 } });
  matches(t, await rows('?limit=2'), { total: 3_000, rows: { length: 2 } });
  matches(t, await rows('?limit=10000'), { rows: { length: 3_000 } });
  for (const limit of ['0', '10001', '-1', 'x', '1e3']) {
    matches(t, await get(`/api/v1/members?limit=${limit}`, merged()), {
      status: 400,
      value: { error: 'limit must be 1 to 10000' },
    });
  }
  t.equal((await get('/api/v1/members?fence=none', merged())).status, 404);
});

t.test('a fence without inspection has no ring, and says so', async (t) => {
  t.strictSame((await get('/api/v1/members', adminFence())).value, { fences: [{ name: 'traces', ring: null }] });
  const status = (await get('/api/v1/status', adminFence())).value as Status;
  t.equal(status.fences[0]?.ring, null);
  matches(t, status.fences[0]?.notes, [/^NOT PROTECTED YET: stage accept/, /TCP reply/, /^Inspection is off/]);
});

t.test('the status counts and spells out', async (t) => {
  const changed = merged(mergedRing(), START_MS + 60_000, {
    config: { quarantine: true, encryption: { keyFiles: ['k'], reseal: true } },
    inspection: {
      keys: { count: () => 2, problem: () => 'k: no such file' },
      skipped: () => ({ queue_full: 3, frame_too_large: 0, streams_limit: 0, stream_cut_short: 0 }),
    },
  });
  const [fence] = ((await get('/api/v1/status', changed)).value as Status).fences;
  matches(t, fence, {
    ring: {
      members: { alive: 3, suspect: 0, dead: 1, left: 0 },
      foreignSightings: 1,
      kvKeys: 1,
      instances: 1,
      mergeAlarms: { total: 1, shown: [{ since: '1970-01-01T00:16:42.000Z', text: /^RINGS MERGE/ }] },
      mergeWarnings: { total: 1, shown: [{ text: /not in admit.cidrs/ }] },
    },
    inspectionSkipped: { queue_full: 3 },
    quarantine: { on: true, foreigners: 1, stripped: 0, dropped: 0 },
    encryption: { keys: 2, reseal: true, problem: 'k: no such file' },
  });
  t.notOk(fence?.notes.some((note) => /cannot detect merges/.test(note)));
});

t.test('what cannot be told is said', async (t) => {
  const ring = createGossipView({
    startedMs: START_MS,
    identity: { cidrs: [], names: [] },
    graceMs: 0,
    proven: () => false,
  });
  const notes = async (nowMs: number) =>
    ((await get('/api/v1/status', merged(ring, nowMs))).value as Status).fences[0]?.notes ?? [];
  matches(t, (await notes(START_MS)).slice(-2), [/cannot detect merges/, /^Warming up/]);
  matches(t, (await notes(START_MS + 3_600_000)).slice(-1), [/cannot detect merges/]);
});
