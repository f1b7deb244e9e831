/**
 * Real Consul on hosts with a firewall and containers, as docs/install/hosts.md sets it up. Two clusters have one datacenter name and one gossip key, and the
 * second gets an address of the first. The same happens in two labs: one with fences, and one without.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import {
  AFTERMATH_MS,
  CONSUL_UID,
  consulSettings,
  KEY,
  membersOf,
  POOLS,
  requireConsul,
  untilAlive,
  WINDOW,
} from '../interop/consul-agents.ts';
import { eventually } from '../interop/peers.ts';
import { FENCE_UID } from '../lab/dist.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { type LabProcess, PATIENCE_MS } from '../lab/process.ts';
import { rejections } from '../lab/rejections.ts';
import { furnish } from '../netns/host-kit.ts';

const skip = requireConsul();
const TOKEN = 'a-token-of-the-lab';

/** serf dials a failed member again every 30 s, but only with some probability. */
const RECONNECT_MS = 420_000;

t.setTimeout(900_000);
t.jobs = 2;

interface Agent {
  readonly host: Host;
  readonly process: LabProcess;
}

function startAgent(lab: Lab, host: Host, seed: Host, servers: number): Agent {
  const data = lab.directory(`data-${host.name}`);
  host.exec('chown', [`${CONSUL_UID}`, data]);
  const file = lab.file(`${host.name}.json`, consulSettings(host, seed, servers, data));
  return {
    host,
    process: host.spawn('consul', ['agent', '-config-file', file], { uid: CONSUL_UID, env: { GOMAXPROCS: '1' } }),
  };
}

function logged(agents: readonly Agent[], pattern: RegExp): readonly string[] {
  return agents.flatMap(({ process }) => process.lines().filter((line) => pattern.test(line)));
}

async function startClusters(name: string) {
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  const hosts = ['a1', 'a2', 'a3'].map((one) => lab.addHost(one)) as [Host, Host, Host];
  const firewalls = hosts.map((host) => furnish(lab, host, '8300, 8301, 8302, 9746'));
  const ours = hosts.map((host) => startAgent(lab, host, hosts[0], hosts.length)) as [Agent, Agent, Agent];
  const b1 = lab.addHost('b1');
  const theirs = startAgent(lab, b1, b1, 1);
  await untilAlive(ours, 'a1 a2 a3');
  /** Ends a3 without a goodbye, and gives its address to a new server of the other cluster. */
  const reuseAddress = async (): Promise<Agent> => {
    const { ipv4 } = hosts[2];
    await hosts[2].remove();
    return startAgent(lab, lab.addHost('b2', { ipv4 }), b1, 0);
  };
  return { lab, ours, theirs, firewalls, reuseAddress };
}

function configOf(lab: Lab, host: Host): object {
  const state = lab.directory(`state-${host.name}`);
  host.exec('chown', [`${FENCE_UID}`, state]);
  const fences = Object.entries(POOLS).map(([name, port]) => ({
    name,
    cluster: `consul.prod.${name}`,
    transparent: { port, host: { user: CONSUL_UID } },
    // The network holds both clusters, so only the label tells them apart.
    admit: { cidrs: ['10.77.0.0/24'] },
    encryption: { keyFiles: [lab.file('gossip.keys', KEY)] },
    memory: { window: WINDOW },
    limits: { probeInterval: '1s' },
  }));
  return { fences, admin: { address: '0.0.0.0:9746', writeToken: TOKEN }, stateFile: `${state}/state.json` };
}

t.test('without fences the clusters merge', { skip }, async (t) => {
  const { lab, ours, reuseAddress } = await startClusters('control');
  await reuseAddress();
  await t.resolves(untilAlive(ours.slice(0, 2), 'a1 a2 b1 b2', ['lan'], RECONNECT_MS));
  await lab.close();
});

t.test('with fences they stay apart', { skip }, async (t) => {
  const { lab, ours, theirs, firewalls, reuseAddress } = await startClusters('fenced');
  const fences: Fence[] = [];
  for (const { host } of ours)
    fences.push(await host.fence(configOf(lab, host), { until: 'ready', hasNetAdmin: true }));
  const [first, second] = fences as [Fence, Fence];
  for (const stage of ['accept', 'label', 'enforce']) {
    for (const pool of Object.keys(POOLS)) {
      await eventually(`${pool} at ${stage}`, PATIENCE_MS, async () => {
        const { ok, output } = await first.run(
          'stage',
          stage,
          '--fleet',
          '--ring',
          `consul.prod.${pool}`,
          '--token',
          TOKEN,
        );
        if (!ok) await sleep(1_000);
        return ok ? undefined : output;
      });
    }
    t.pass(`both pools are at ${stage}, unforced`);
  }

  t.strictSame(logged(ours, /Suspect|Refuting/), [], 'the rollout made nobody suspect');

  const [mark, flushedMs] = [first.process().mark(), Date.now()];
  firewalls[0]?.reload();
  await first.process().waitFor(/rules_restored/, undefined, mark);
  t.comment(`the rules were back ${Date.now() - flushedMs} ms after the flush at ${new Date(flushedMs).toISOString()}`);
  await sleep(AFTERMATH_MS);
  await second.kill9();
  await sleep(AFTERMATH_MS);
  second.cli('intercept', '-c', second.configFile);
  await second.start('ready');
  await untilAlive(ours, 'a1 a2 a3');
  t.strictSame(
    logged(ours, /EventMemberFailed/),
    [],
    'no member failed in the rollout, a flush or a crash of its fence',
  );
  for (const line of logged(ours, /Suspect|Refuting/)) t.comment(line);

  const heir = await reuseAddress();
  const left = ours.slice(0, 2);
  await untilAlive([theirs, heir], 'b1 b2');
  await untilAlive(left, 'a1 a2', ['lan']);
  // These joins do at once what serf does by chance, and also the other way round.
  for (const flags of [[], ['-wan']]) {
    t.notOk(
      (await ours[0].host.run('consul', ['join', ...flags, heir.host.ipv4])).ok,
      `joining the heir fails ${flags}`,
    );
    t.notOk(
      (await heir.host.run('consul', ['join', ...flags, ours[0].host.ipv4])).ok,
      `the heir's join fails ${flags}`,
    );
  }
  await sleep(AFTERMATH_MS);
  for (const pool of ['lan', 'wan'] as const) {
    for (const agent of left)
      t.equal(await membersOf(agent, pool), 'a1 a2 a3', `${agent.host.name} knows no foreigner in ${pool}`);
    for (const agent of [theirs, heir]) t.equal(await membersOf(agent, pool), 'b1 b2', `nor does ${agent.host.name}`);
  }
  t.strictSame(logged(left, /EventMemberFailed: a[12]/), [], 'and no other member failed');
  t.ok((await rejections(first))['inbound native stream label_missing'], 'the fence has counted the heir');
});
