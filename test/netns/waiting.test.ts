/** Datagrams of outsiders in the packet worker: the question and the answer cross threads, and what waited is decided by the new rules. */
import t from 'tap';
import { createLab } from '../lab/lab.ts';
import { type LabProcess, PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { bundleDriver } from './bundle.ts';
import { digest, type Member, startMember } from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);
const ANSWER_MS = 300;
/** How long frames may wait where no answer comes. */
const WAIT_MS = 700;
const RIGHTS = '-all,+net_raw';
const SIZES = [30, 31, 32, 33, 34];

t.test('packets of outsiders wait in the worker', { skip }, async (t) => {
  const lab = createLab({ name: 'waiting' });
  t.teardown(() => lab.close());
  const hosts = ['ours', 'member', 'outsider', 'unanswered'].map((name) => lab.addHost(name));
  const [ours, member, outsider, unanswered] = await Promise.all(hosts.map((host) => startMember(host)));
  if (!ours || !member || !outsider || !unanswered) throw new Error('four hosts');
  const driver = await bundleDriver('test/netns/waiting-driver.ts', t.testdir());
  ours.host.exec('env', ['-u', 'NODE_OPTIONS', process.execPath, driver, 'intercept']);
  const start = async (waitMs: number) => {
    const user = ['--reuid', '7946', '--regid', '7946', '--clear-groups'];
    const rights = [`--inh-caps=${RIGHTS}`, `--ambient-caps=${RIGHTS}`];
    const wait = ['wait', member.host.ipv4, `${ANSWER_MS}`, `${waitMs}`];
    const program = ['env', '-u', 'NODE_OPTIONS', process.execPath, driver, ...wait];
    const worker = ours.host.spawn('setpriv', [...user, ...rights, ...program]);
    await worker.waitFor(/^ready$/);
    return worker;
  };
  /** Ends it, and gives how many frames went which way. */
  const end = async (worker: LabProcess) => {
    await worker.kill('SIGTERM');
    t.notOk(worker.lines().find((line) => /^fault|^died/.test(line)));
    return worker
      .lines()
      .filter((line) => line.startsWith('frames'))
      .toSorted();
  };
  const isRejected = ({ host }: Member) => new RegExp(`^rejected ${host.ipv4} peer_not_admitted$`);

  await t.test('until there is an answer', async (t) => {
    const worker = await start(PATIENCE_MS);
    const began = performance.now();
    const last = new RegExp(`^udp ${member.host.ipv4} 7946 35 `);
    await ours.gets(last, async () => {
      for (const size of SIZES) await member.udp(ours.host.ipv4, size);
    });
    const tookMs = performance.now() - began;
    t.ok(tookMs >= ANSWER_MS, `${Math.round(tookMs)} ms`);
    const came = ours.app.lines().filter((line) => line.startsWith(`udp ${member.host.ipv4} `));
    t.strictSame(
      came.map((line) => line.split(' ').slice(3, 5).join(' ')),
      SIZES.map((size) => `${size + 1} ${digest('08', size)}`),
      'all of them, whole and in order',
    );
    t.strictSame(
      worker.lines().filter((line) => line.startsWith('asked')),
      [`asked ${member.host.ipv4}`],
      'one question',
    );
    matches(t, worker.lines().join('\n'), /^waiting [1-5]$/m, 'the main thread sees how many wait');
    t.strictSame(await ours.during(() => outsider.udp(ours.host.ipv4, 40)), [], 'nobody named it');
    await worker.waitFor(isRejected(outsider));
    t.strictSame(await end(worker), ['frames inbound pass 5', 'frames inbound reject 1']);
  });

  await t.test('and no longer than they may', async (t) => {
    const worker = await start(WAIT_MS);
    const asked = performance.now();
    await unanswered.udp(ours.host.ipv4, 40);
    await worker.waitFor(isRejected(unanswered));
    const silentMs = performance.now() - asked;
    t.ok(silentMs >= WAIT_MS, `decided by what is known after ${Math.round(silentMs)} ms`);

    // What our own app sends to somebody unknown waits too.
    const mark = worker.mark();
    await outsider.during(() => ours.udp(unanswered.host.ipv4, 50));
    await worker.waitFor(isRejected(unanswered), PATIENCE_MS, mark);
    t.strictSame(await end(worker), ['frames inbound reject 1', 'frames outbound reject 1']);
  });
});
