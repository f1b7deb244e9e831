/** What the commands say at a gateway that is off, or has retired. */
import t, { type Test } from 'tap';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import type { ProcessState } from '../../../../src/report/admin/state.ts';
import { lacks, matches } from '../../../matches.ts';
import { until } from '../../../proxy/sockets.ts';
import { fenceOf, offGateway } from '../../../report/admin/gateway-state.ts';
import { ringfence, start } from '../fence-process.ts';

const OFF = /Ringfence is off\. .*kubectl ringfence on\n$/s;
const RETIRED = /The gateway on node-1 has retired\. .*restart its pod\.\n$/s;

async function serve(t: Test, state: ProcessState): Promise<readonly string[]> {
  const admin = await startAdmin(state, { address: { address: '127.0.0.1', port: 0 }, writeToken: '' });
  t.teardown(() => admin.stop());
  return ['--admin', `http://127.0.0.1:${admin.address.port}`];
}

t.test('every form of status says that Ringfence is off, even before the last fence has stopped', async (t) => {
  const admin = await serve(t, offGateway('off', fenceOf('a', 'tempo', [])));
  for (const flags of [[], ['--verbose', '--ring=tempo'], ['--fleet'], ['--fleet', '--fence=default/b']]) {
    const { code, stdout } = await ringfence(['status', '--exit-code', ...flags, ...admin]);
    matches(t, [code, stdout], [2, OFF]);
    lacks(t, stdout, /leader|healthy|PROBLEM/);
  }
  for (const flags of [[], ['--fleet', '--ring=tempo']]) {
    const { code, stdout } = await ringfence(['status', '--json', ...flags, ...admin]);
    matches(t, [code, JSON.parse(stdout)], [0, { verdict: { code: 'turned_off' }, rings: [], fences: [] }]);
  }
  matches(t, await ringfence(['stage', 'accept', '--force', ...admin]), { code: 1, stderr: OFF });
});

t.test('stage explains why it finds no ring', async (t) => {
  const admin = await serve(t, offGateway('off'));
  for (const flags of [
    ['accept'],
    ['accept', '--ring=tempo'],
    ['accept', '--dry-run'],
    ['observe', '--force', '--fence=default/a'],
    ['observe', '--force', '--fleet'],
    ['observe', '--force', '--fleet', '--ring=tempo'],
  ])
    matches(t, await ringfence(['stage', ...flags, ...admin]), { code: 1, stderr: OFF });
});

t.test('watch says so, and keeps running', async (t) => {
  const running = start(['watch', '--ring=tempo', ...(await serve(t, offGateway('off')))]);
  t.teardown(() => running.child.kill());
  let printed = '';
  running.child.stdout?.on('data', (chunk) => (printed += chunk));
  await until('the pod is listed', () => printed.includes('default/a'));
  matches(t, printed, /Ringfence is off\. .*kubectl ringfence on$/m);
  t.equal(running.child.exitCode, null);
});

t.test('a retired gateway says how to undo that', async (t) => {
  const admin = await serve(t, offGateway('retired'));
  matches(t, await ringfence(['status', '--exit-code', ...admin]), { code: 2, stdout: RETIRED });
  matches(t, await ringfence(['stage', 'accept', '--ring=tempo', ...admin]), { code: 1, stderr: RETIRED });
});
