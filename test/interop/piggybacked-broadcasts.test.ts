/** Members piggyback broadcasts on their responses to the fences' UDP pings. Those broadcasts must reach the apps. */
import t from 'tap';
import { FENCE_UID } from '../lab/dist.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { eventually } from './peers.ts';
import { type Agent, allAlive, SERF_PORT, startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'serf']);
const KEY = Buffer.alloc(32, 1).toString('base64');
const SERF_UID = FENCE_UID + 1;
const QUERIES = 12;
const INTERCEPTIONS = {
  'in pods': { port: SERF_PORT },
  'on hosts': { port: SERF_PORT, host: { user: SERF_UID } },
};

t.setTimeout(600_000);

/**
 * Drops every second SYN from `source`. That slows down the presence checks of its fence, which then sends each ack
 * ahead of the broadcasts.
 */
function loseSyns(host: Host, source: string): void {
  const rules = [
    'add table ip lossy',
    'add chain ip lossy arriving { type filter hook prerouting priority -400; }',
    `add rule ip lossy arriving ip saddr ${source} tcp flags syn / syn,ack numgen inc mod 2 0 drop`,
  ];
  host.exec('nft', [rules.join('; ')]);
}

for (const [where, transparent] of Object.entries(INTERCEPTIONS)) {
  t.test(`no Serf query is lost while fences ${where} ping faster than the members gossip`, { skip }, async (t) => {
    const lab = createLab({ name: 'piggy' });
    t.teardown(() => lab.close());
    const hosts = ['one', 'two', 'three'].map((name) => lab.addHost(name));
    const fence = {
      name: 'gossip',
      cluster: 'serf',
      stage: 'enforce',
      transparent,
      admit: { cidrs: hosts.map(({ ipv4 }) => ipv4) },
      encryption: { keyFiles: [lab.file('gossip.keys', KEY)] },
      // With the `wan` profile, a member gossips every 500 ms. It gets ten pings in that time.
      limits: { probeInterval: '100ms' },
    };
    const start = async (host: Host): Promise<Agent> => {
      await host.fence({ fences: [fence] }, { hasNetAdmin: true });
      return startAgent(lab, host, 'ipv4', { profile: 'wan', encrypt_key: KEY }, SERF_UID);
    };
    const agents = await Promise.all(hosts.map(start));
    const [first, ...others] = agents as [Agent, ...Agent[]];
    for (const other of others) t.ok((await other.join(first)).ok, `${other.name} joins`);
    for (const agent of agents) await agent.waitForMembers(allAlive(agents));
    // A fence sends one TCP ping with each UDP ping, and Serf logs only the former.
    for (const { name, address } of others)
      await eventually(`pings from the fence of ${name}`, 60_000, async () => {
        const lines = first.process().lines();
        const pings = lines.filter((line) => line.includes(`Stream connection from=${address}:`));
        return pings.length >= 10 ? undefined : `${pings.length} pings`;
      });

    // Listing the keys is a query that fails unless every member responds.
    const sendQueries = async (scene: string): Promise<void> => {
      for (let i = 1; i <= QUERIES; i++) {
        const { ok, output } = await first.host.run('serf', ['keys', '-list'], 30_000);
        t.ok(ok, `query ${i} ${scene}${ok ? '' : `: ${output}`}`);
      }
    };
    await sendQueries('on a fast network');
    for (const { host } of others) loseSyns(host, first.address);
    await sendQueries('with slow presence checks');
  });
}
