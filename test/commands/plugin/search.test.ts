/** The order and the time limits of the search for a working gateway. */
import t from 'tap';
import { CliError } from '../../../src/base/process/exit.ts';
import {
  NEXT_PROBE_AFTER_MS,
  PROBE_MAX_MS,
  PROBES_MAX,
  type Probe,
  searchGateways,
} from '../../../src/commands/plugin/search.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches, rejects } from '../../matches.ts';
import { overviewOf } from './overview.ts';

const SLOW_MS = 3 * NEXT_PROBE_AFTER_MS;

/** Each pod's name says how its probe behaves. Only a gateway with a ring is suitable. */
function search(...names: readonly string[]) {
  const clock = createFakeClock();
  const probed: string[] = [];
  const aborted: string[] = [];
  const probe: Probe = ({ name }, deadline) =>
    new Promise((resolve, reject) => {
      probed.push(name);
      deadline.addEventListener('abort', () => {
        aborted.push(name);
        reject(deadline.reason);
      });
      if (name === 'healthy') resolve(overviewOf(['a']));
      if (name === 'empty') resolve(overviewOf([]));
      if (name === 'slow') clock.after(SLOW_MS, () => resolve(overviewOf(['a'])));
      if (name === 'dead') reject(new Error('refused'));
      if (name === 'forbidden') reject(new CliError(1, ['no permission']));
    });
  const pods = names.map((name) => ({ name }) as Pod);
  const result = searchGateways(pods, probe, ({ rings }) => rings.length > 0, clock);
  return { clock, probed, aborted, result };
}

t.test('dead and unsuitable gateways are passed without waiting', async (t) => {
  const { result, probed, clock } = search('dead', 'empty', 'healthy', 'frozen');
  matches(t, await result, {
    found: { pod: { name: 'healthy' } },
    unsuitable: [{ pod: { name: 'empty' } }],
    unresponsive: [{ pod: { name: 'dead' }, why: 'refused' }],
  });
  t.strictSame(probed, ['dead', 'empty', 'healthy']);
  t.equal(clock.planned(), 0, 'no timer is left');
});

t.test('a frozen gateway delays the next probe by NEXT_PROBE_AFTER_MS', async (t) => {
  const { result, probed, aborted, clock } = search('frozen', 'healthy');
  await clock.pass(NEXT_PROBE_AFTER_MS - 1);
  t.strictSame(probed, ['frozen']);
  await clock.pass(1);
  matches(t, await result, { found: { pod: { name: 'healthy' } }, unresponsive: [{ why: 'no response within 2 s' }] });
  t.strictSame(aborted, ['frozen'], 'its probe is stopped');
});

t.test('a slow gateway is used if no other answers', async (t) => {
  const { result, clock } = search('slow', 'dead', 'frozen');
  await clock.pass(SLOW_MS);
  matches(t, await result, { found: { pod: { name: 'slow' } }, unresponsive: [] });
});

t.test('the search is bounded in time and in probes', async (t) => {
  const { result, probed, clock } = search(...Array(PROBES_MAX).fill('frozen'), 'healthy');
  await clock.pass(PROBES_MAX * NEXT_PROBE_AFTER_MS + PROBE_MAX_MS);
  matches(t, await result, { found: undefined, unresponsive: Array(PROBES_MAX).fill({ why: /timed out after 10 s/ }) });
  t.equal(probed.length, PROBES_MAX);
});

t.test('a missing permission ends the search', async (t) => {
  const { result, probed } = search('forbidden', 'healthy');
  await rejects(t, result, { message: 'no permission' });
  t.strictSame(probed, ['forbidden']);
});
