/**
 * Stored data of every version still opens. Each directory of fixtures/stored has the files of one commit: its code
 * wrote the state files and pod files, its schemas accept the GossipRings, and the configurations are its examples.
 */

import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { parse } from 'yaml';
import { openStateFile } from '../src/control/adoption/state-file.ts';
import { NO_RING } from '../src/control/adoption/state-format.ts';
import { loadConfig } from '../src/inputs/config/load.ts';
import { readRingSpec } from '../src/inputs/config/ring-spec.ts';
import { openPodFile } from '../src/modes/gateway/cache/pod-file.ts';
import { readStatus } from '../src/modes/leader/status/status.ts';
import { createFakeClock } from './base/process/fake-clock.ts';
import { matches } from './matches.ts';

const WRITTEN_MS = Date.UTC(2026, 11, 1);
const BLUE = Buffer.from('blue');
const ADDRESS = {
  address: '10.1.0.1',
  atMs: WRITTEN_MS - 1_000,
  ownMs: WRITTEN_MS - 2_000,
  sharedMs: 0,
  members: [{ name: 'tempo-0', port: 7946 }],
};

const fixture = (commit: string, name: string) => join(import.meta.dirname, 'fixtures', 'stored', commit, name);

function optionsFor(t: Test, commit: string, name: string) {
  const file = join(t.testdir({}), name);
  copyFileSync(fixture(commit, name), file);
  const clock = { ...createFakeClock(), now: () => WRITTEN_MS, wallNow: () => WRITTEN_MS };
  return { file, clock, onProblem: (why?: string) => t.equal(why, undefined) };
}

async function readPodFile(t: Test, commit: string) {
  const options = optionsFor(t, commit, 'state.json.pods');
  const { atStart } = await openPodFile({ ...options, snapshot: () => undefined });
  const { version, atMs, ...stored } = JSON.parse(readFileSync(options.file, 'utf8'));
  t.strictSame([version, atMs], [1, WRITTEN_MS]);
  return { atStart, stored: { ...stored, annotations: new Map([['default', { stage: 'label' }]]) } };
}

t.test('the state file of version 1', async (t) => {
  const state = await openStateFile(optionsFor(t, 'af20820', 'state.json'));
  t.strictSame([state.stageOf('traces', BLUE), state.stageOf('logs', BLUE)], ['label', 'accept']);
  t.strictSame(state.ringOf('traces', BLUE), NO_RING);
});

t.test('the first state file of version 2', async (t) => {
  const state = await openStateFile(optionsFor(t, '7a4247a', 'state.json'));
  t.strictSame([state.stageOf('traces', BLUE), state.stageOf('logs', BLUE)], ['label', 'accept']);
  t.strictSame(state.ringOf('traces', BLUE), { transport: 'dskit', addresses: [ADDRESS] });
});

t.test('the state file of 0.4.0, which stores a false observe beside a learned label', async (t) => {
  const state = await openStateFile(optionsFor(t, 'a5cbae8', 'state.json'));
  t.strictSame([state.stageOf('traces', BLUE), state.stageOf('logs', BLUE)], ['label', 'accept']);
  t.strictSame(state.ringOf('traces', BLUE), {
    transport: 'dskit',
    appPort: 'used',
    podUid: 'uid-1',
    app: { label: new TextEncoder().encode('own'), wire: 'own', takesAny: true },
    joins: [
      {
        address: '10.96.0.5',
        direction: 'outbound',
        hasLabel: false,
        members: [{ name: 'tempo-0', address: '10.1.0.1' }],
      },
    ],
    addresses: [{ ...ADDRESS, pod: { uid: 'uid-1', namespace: 'default', name: 'tempo-0' } }],
  });
  t.strictSame(
    state.stepsOfRing('loki.logs').map(({ step }) => step),
    [{ kind: 'down', stage: 'accept', sequence: 2, atMs: WRITTEN_MS, isFleet: true, from: 'label', goal: 'enforce' }],
  );
});

t.test('the first pod file of version 1', async (t) => {
  const { atStart, stored } = await readPodFile(t, '7a4247a');
  matches(t, atStart?.pods, [{ name: 'tempo-0', addresses: ['10.1.0.1'] }]);
  t.strictSame(atStart, stored);
});

t.test('the pod file of 0.4.0, which stores a false opt-out for pods that only discovery selects', async (t) => {
  const { atStart, stored } = await readPodFile(t, 'a5cbae8');
  const [tempo, { ownAnnotations, ...alertmanager }] = stored.pods;
  t.strictSame([alertmanager.annotations.fence, ownAnnotations], ['off', { stage: 'accept' }]);
  t.strictSame(atStart, { ...stored, pods: [tempo, { ...alertmanager, annotations: ownAnnotations }] });
});

for (const commit of ['e2560e7', 'a5cbae8']) {
  t.test(`the GossipRing v1alpha1 of ${commit}`, async (t) => {
    const { spec, status } = parse(readFileSync(fixture(commit, 'gossipring.yaml'), 'utf8'));
    matches(t, readRingSpec(spec), { settings: spec });
    // Ringfence no longer lowers a stage by itself.
    const { wentBack: _wentBack, ...inUse } = status;
    matches(t, readStatus(status), inUse);
  });

  t.test(`the configurations of ${commit}`, async (t) => {
    const env = { RELEASE: 'tempo', NAMESPACE: 'traces', RINGFENCE_RING: 'ring.test.' };
    const load = (name: string) => loadConfig(fixture(commit, name), env);
    matches(t, load('quickstart.yaml').file.fences, [
      { name: 'traces', cluster: 'tempo.traces', listen: '127.0.0.1:7946' },
    ]);
    matches(t, load('sidecar.yaml').file.fences, [
      { name: 'gossip', cluster: 'tempo.traces', transparent: { port: 7946, proxyPort: 17946 } },
    ]);
    matches(t, load('gateway.yaml'), { gateway: { rings: [] }, stateFile: '/var/lib/ringfence/state.json' });
  });
}
