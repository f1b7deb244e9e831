import t from 'tap';
import { HarmRecorder, type Run } from './harm-recorder.ts';

function run(name: string): Run {
  const facts = { node: 'node1', label: '', createdMs: 0, sandboxMs: 0, canWait: true };
  return { name, pod: name, ring: name.replace(/-\d$/, ''), ...facts };
}

const [A, B, HEIR] = ['logs-0', 'logs-1', 'heir-0'].map(run) as [Run, Run, Run];

function start() {
  const apps = {
    nowMs: 0,
    runningIn: (ring: string) => [A, B, HEIR].filter((one) => one.ring === ring),
    isFenced: (ring: string) => ring === 'logs',
  };
  const recorder = new HarmRecorder(apps);
  const sampleFor = (seconds: number, listed: readonly Run[], stale: readonly Run[] = []) => {
    for (let second = 0; second < seconds; second++) {
      apps.nowMs += 1_000;
      recorder.sample([{ observer: A, listed, stale }]);
    }
  };
  const take = () =>
    recorder.take().map(({ kind, member, fromMs, untilMs }) => `${kind} ${member.pod} ${fromMs}-${untilMs}`);
  return { recorder, sampleFor, take };
}

t.test('a missing member is present at once, and a harm after 30 s', async (t) => {
  const { recorder, sampleFor, take } = start();
  sampleFor(30, []);
  t.strictSame(
    recorder.present.map(({ kind, member, haveMet }) => [kind, member, haveMet]),
    [['outside', B, false]],
  );
  sampleFor(1, [B]);
  t.strictSame([take(), recorder.present], [[], []]);
  sampleFor(35, []);
  t.equal(recorder.present[0]?.haveMet, true);
  t.strictSame(take(), ['outside logs-1 62000-66000']);
});

t.test('a foreign member is one harm for each time that it is listed', async (t) => {
  const { recorder, sampleFor, take } = start();
  recorder.recordJoin(HEIR, A);
  sampleFor(3, [B, HEIR]);
  sampleFor(1, [B]);
  sampleFor(1, [B, HEIR]);
  sampleFor(2, [B], [HEIR, B]);
  t.strictSame(take(), ['foreign heir-0 0-3000', 'foreign heir-0 5000-5000', 'leftover heir-0 6000-7000']);
});

t.test('a leak that spreads in the foreign ring is one harm', async (t) => {
  const { recorder, sampleFor, take } = start();
  for (const observer of [B, HEIR, run('heir-1')]) recorder.recordJoin(A, observer);
  sampleFor(31, [B]);
  recorder.recordJoin(A, run('heir-2'));
  t.strictSame(take(), ['leaked logs-0 0-0', 'leaked logs-0 31000-31000']);
});
