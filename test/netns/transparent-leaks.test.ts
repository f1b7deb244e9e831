/** Ways past the fence that a match of addresses and ports alone does not see, and what changes while it runs. */
import t from 'tap';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { config, digest, FAMILIES, OWN, pair, sleep, until } from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);

/** Both ends of a stream on which the server writes ten times a second, acknowledged or not; the client says what arrives. */
const SERVER = `require('node:net').createServer({ noDelay: true }, (s) => {
  s.on('error', () => {}); const timer = setInterval(() => s.write('state'), 100); s.on('close', () => clearInterval(timer));
}).listen(7946, '::', () => console.log('up'));`;
const client = (to: string) => `const s = require('node:net').connect(7946, '${to}');
  s.on('data', () => console.log('data')); s.on('error', (error) => console.log(error.code)); setTimeout(() => {}, 60000);`;

t.test('a stream that is older than the rules is cut, whoever dialled', { skip }, async (t) => {
  const lab = createLab({ name: 'older' });
  t.teardown(() => lab.close());
  const hosts = [lab.addHost('ours'), lab.addHost('bare')] as const;
  const node = (host: Host, code: string) => host.spawn(process.execPath, ['-e', code], { uid: 65_534 });
  await Promise.all(hosts.map((host) => node(host, SERVER).waitFor(/up/)));
  const [ours, bare] = hosts;
  const fence = await ours.fence(config('enforce'), { intercept: false });
  for (const family of FAMILIES) {
    const clients = [node(bare, client(ours[family])), node(ours, client(bare[family]))];
    await Promise.all(clients.map((one) => one.waitFor(/data/)));
    fence.cli('intercept', '-c', fence.configFile);
    // What was said while the rules were made has still to be read; then a whole second must pass without a byte.
    const isSilent = async () => {
      const marks = clients.map((one) => one.mark());
      await sleep(1_000);
      return clients.every((one, i) => !one.lines(marks[i]).includes('data'));
    };
    await t.resolves(until('silence', isSilent), `${family}: not a byte more goes out or comes in`);
    fence.cli('intercept', '-c', fence.configFile, '--remove');
  }
});

t.test('datagrams over the MTU after our address changed', { skip }, async (t) => {
  const { ours, bare } = await pair(t, 'moves', config('label'));
  for (const [family, next, second] of [
    ['ipv4', '10.77.0.90/24', '10.77.0.92'],
    ['ipv6', 'fd77::90/64', 'fd77::92'],
  ] as const) {
    const them = bare.host[family];
    const nodad = family === 'ipv6' ? ['nodad'] : [];
    bare.host.exec('ip', ['addr', 'add', `${second}/${family === 'ipv4' ? 24 : 64}`, 'dev', 'eth0', ...nodad]);
    await bare.gets(/^udp/, () => ours.udp(them, 4_000));
    ours.host.exec('ip', ['addr', 'del', `${ours.host[family]}/${family === 'ipv4' ? 24 : 64}`, 'dev', 'eth0']);
    ours.host.exec('ip', ['addr', 'add', next, 'dev', 'eth0', ...nodad]);
    // Another destination, because the MTU of the first one's route is remembered for a while.
    const out = await bare.gets(/^udp/, () => ours.udp(second, 4_000));
    matches(t, out, containing(`udp ${next.split('/')[0]} 7946 4011 ${digest(`${OWN}08`, 4_000)} `));
  }
});
