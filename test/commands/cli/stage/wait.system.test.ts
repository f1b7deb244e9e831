/** `stage --wait` and `stage --dry-run` as users call them, against admin APIs on loopback. */
import t, { type Test } from 'tap';
import type { Step } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import { row, situation } from '../../../control/adoption/readiness/evidence-rows.ts';
import { matches } from '../../../matches.ts';
import { requireLoopbackRange, skipFileIf } from '../../../platform.ts';
import { adminFence, processOf } from '../../../report/admin/helpers.ts';
import { freePort, ringfence } from '../fence-process.ts';

await skipFileIf(requireLoopbackRange());

const TOKEN = 'a-token-of-sixteen-characters';
const OBJECTION = { code: 'window_short', cuts: false, name: undefined, address: undefined, port: undefined } as const;

/** Two fences. The second objects to a step for as long as `isBlocked` says so. */
async function ring(t: Test, stage: Stage, isBlocked: (to: Stage) => boolean = () => false) {
  const port = await freePort();
  const step = (to: Stage): Step =>
    isBlocked(to)
      ? {
          to,
          readiness: 'unknown',
          against: [{ ...OBJECTION, text: 'not watched long enough' }],
          againstTotal: 1,
          notes: [],
        }
      : { to, readiness: 'safe', against: [], againstTotal: 0, notes: [] };
  const fences = [
    adminFence({}, { stage, member: 'a-1', situation: situation([row({ name: 'b-1', address: '127.0.0.2' })]) }),
    adminFence({}, { stage, member: 'b-1', step }),
  ];
  for (const [i, fence] of fences.entries()) {
    const admin = await startAdmin(processOf(fence), {
      address: { address: `127.0.0.${i + 1}`, port },
      writeToken: TOKEN,
    });
    t.teardown(() => admin.stop());
  }
  const at = (host: number, ...args: string[]) =>
    ringfence(['stage', ...args, '--admin', `http://127.0.0.${host}:${port}`, '--token', TOKEN]);
  return {
    at,
    stage: (...args: string[]) => at(1, ...args),
    stages: () => fences.map((fence) => fence.stage()),
    steps: () => fences.map(({ changes }) => changes.map(({ to }) => to).join()),
  };
}

t.test('--wait takes one step after the other, each once it is safe at every fence', async (t) => {
  let refusals = 1;
  const { stage, steps } = await ring(t, 'observe', (to) => to === 'label' && refusals-- > 0);
  const result = await stage('--wait', 'enforce', '--fleet');
  matches(t, result, { code: 0, stdout: /observe -> accept\n.*accept -> label\n.*label -> enforce\n$/s });
  matches(
    t,
    result.stderr,
    /^Waiting for label: b-1 127\.0\.0\.2: label is not known to be safe: not watched long enough\n$/,
  );
  t.strictSame(steps(), ['accept,label,enforce', 'accept,label,enforce']);
  matches(t, await stage('enforce', '--fleet', '--wait'), { code: 0, stdout: /already at enforce/ });
  t.equal((await stage('accept', '--fleet', '--wait=1m')).code, 0);
  t.equal(steps()[1], 'accept,label,enforce,label,accept', 'also on the way down');
});

t.test('without --fleet it moves only this process, and a timeout names the obstacle', async (t) => {
  const { at, stages } = await ring(t, 'observe', (to) => to === 'label');
  const result = await at(2, 'enforce', '--wait=0s');
  matches(t, result, { code: 1, stderr: /waiting for label; the stage is still accept\n.*not watched long enough/ });
  t.strictSame(stages(), ['observe', 'accept']);
});

for (const [from, flags, said] of [
  ['accept', ['--fleet'], /stopped waiting, because the stage was lowered from accept to observe\n$/],
  ['observe', ['--fleet'], /stopped waiting, because another command has set the stage to observe\n$/],
  ['observe', [], /stopped waiting, because another command has set the stage to observe\n$/],
] as const) {
  t.test(`the emergency command stops a wait at ${from} ${flags}`, async (t) => {
    let isOpened = false;
    let onRefusal = () => {};
    const refused = new Promise<void>((resolve) => {
      onRefusal = resolve;
    });
    const { at, stage, stages } = await ring(t, from, (to) => {
      if (to !== 'observe' && to !== 'enforce') onRefusal();
      return to !== 'observe' && !isOpened;
    });
    const waiting = flags.length > 0 ? stage('enforce', ...flags, '--wait') : at(2, 'enforce', '--wait');
    await refused;
    t.equal((await stage('observe', '--fleet', '--force')).code, 0);
    isOpened = true;
    matches(t, await waiting, { code: 1, stderr: said });
    t.strictSame(stages(), ['observe', 'observe']);
  });
}

t.test('--wait refuses --force and a bad duration', async (t) => {
  const { stage, steps } = await ring(t, 'observe');
  matches(t, await stage('enforce', '--wait', '--force'), { code: 64, stderr: /cannot be combined with --force/ });
  matches(t, await stage('enforce', '--wait=soon'), { code: 64, stderr: /takes a duration/ });
  t.strictSame(steps(), ['', '']);
});

t.test('--dry-run changes nothing, and exits as the command would', async (t) => {
  const { at, stage, steps } = await ring(t, 'accept', (to) => to === 'label');
  matches(t, await stage('label', '--dry-run'), {
    code: 0,
    stdout: '1 fence: accept -> label\nDry run: nothing was changed.\n',
  });
  matches(t, await stage('observe', '--fleet', '--force', '--dry-run'), {
    code: 0,
    stdout: /^2 fences: accept -> observe\n/,
  });
  for (const refused of [await stage('label', '--fleet', '--dry-run'), await at(2, 'label', '--dry-run')])
    matches(t, refused, { code: 1, stderr: /would be refused \(dry run\)\n.*not watched long enough/ });
  t.strictSame(steps(), ['', '']);
});
