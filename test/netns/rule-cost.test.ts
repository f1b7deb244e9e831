/** Counts the rules that the kernel evaluates for ordinary packets of a pod, so that the busiest paths do not grow unnoticed. */
import t from 'tap';
import { DSCP } from '../../src/proxy/transparent/hold/mark-rules.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { config, OWN, pair, until } from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);

const SAMPLES = 7;
const OTHER_PORT = 9_095;
const LABELLED = `${OWN}08`;
/** No datagram of the fence itself has about this size. */
const SIZE = 333;
const UDP_LENGTHS = [1, LABELLED.length / 2].map((prefixBytes) => 8 + prefixBytes + SIZE);

/** Puts a counter for the test's datagrams before each rule of the printed rules. */
function withCounters(script: string): string {
  return script
    .replace(/^ {4}(?!type |#)/gm, `    udp length { ${UDP_LENGTHS.join(', ')} } counter name evaluated\n    `)
    .replace('counter bypass_in { }', 'counter evaluated { }\n  $&')
    .replace(/^ip .*/gm, '');
}

t.test('rules for each datagram', { skip }, async (t) => {
  const { ours, bare, fence } = await pair(t, 'cost', config('accept'));
  const nft = (command: string) => ours.host.exec('nft', [command]);
  ours.host.exec('sh', ['-ec', withCounters(fence.cli('intercept', '-c', fence.configFile, '--print'))]);
  await until('the fence sends marks', () => nft('list set inet ringfence sendingMarks_7946').includes('elements'));
  // Printed rules do not list the pod's addresses.
  nft(`add element inet ringfence own4 { ${ours.host.ipv4} }`);
  // The peer is a member with a fence of its own.
  nft(`add element inet ringfence members4_7946 { ${bare.host.ipv4} }`);
  const marking = `type filter hook output priority 0; udp dport 7946 ip dscp set ${DSCP.translated};`;
  bare.host.exec('nft', [`table ip marks { chain out { ${marking} }; }`]);

  const counted = (verb: string) => Number(/packets (\d+)/.exec(nft(`${verb} counter inet ringfence evaluated`))?.[1]);
  // On a busy machine the kernel fallback may handle some datagrams, with other rules. So the median counts.
  const expectAtMost = async (limit: number, what: string, sendOne: () => Promise<unknown>) => {
    const counts: number[] = [];
    for (let i = 0; i < SAMPLES; i++) {
      await sendOne();
      counts.push(counted('reset'));
    }
    const median = counts.toSorted((a, b) => a - b)[SAMPLES >> 1] ?? 0;
    t.ok(median > 0 && median <= limit, `${what}: ${median} rules, of at most ${limit}`);
  };

  await expectAtMost(40, 'gossip from a member, through the fence, to the app', () =>
    ours.gets(/^udp/, () => bare.udp(ours.host.ipv4, SIZE, { prefix: LABELLED })),
  );
  await expectAtMost(52, 'gossip from the app, through the fence, to a member', () =>
    bare.gets(/^udp/, () => ours.udp(bare.host.ipv4, SIZE)),
  );
  const send = `const s = require('node:dgram').createSocket('udp4');
    s.send(Buffer.alloc(${SIZE + 1}), ${OTHER_PORT}, '${ours.host.ipv4}', () => s.close());`;
  await expectAtMost(15, 'a datagram for another port', async () => {
    bare.host.exec('env', ['-u', 'NODE_OPTIONS', process.execPath, '-e', send]);
    await until('the datagram', () => counted('list') > 0);
  });
});
