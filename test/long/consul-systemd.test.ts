/** The commands of docs/install/hosts.md, read from the page, on three machines with real systemd and real Consul. Then the days of such machines. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import { parseDocument } from 'yaml';
import {
  AFTERMATH_MS,
  CONSUL_UID,
  consulSettings,
  KEY,
  requireConsul,
  untilAlive,
  WINDOW,
} from '../interop/consul-agents.ts';
import { eventually } from '../interop/peers.ts';
import { copyDist } from '../lab/dist.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { bootMachine, type Machine, onDisk } from '../lab/machine.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { lacks, matches } from '../matches.ts';
import { furnish, setupOf } from '../netns/host-kit.ts';

const skip = requireConsul();
const PAGE = readFileSync('docs/install/hosts.md', 'utf8');
const PACKAGE = '/usr/local/lib/node_modules/ringfence';
const TOKEN = 'a-token-of-the-lab';
const NEW_KEY = Buffer.alloc(32, 8).toString('base64');
const OPEN_PORTS = '8300, 8301, 8302, 9746';
const ALL = 'a1 a2 a3';
/** Two of the three steps to `enforce` can each wait for a whole `memory.window`. */
const ROLLOUT_MAX_MS = 2 * 1_000 * Number.parseInt(WINDOW, 10) + PATIENCE_MS;
const AGAINST_SPOOFING =
  'table inet vpn { chain input { type filter hook input priority filter; iif "lo" fib saddr type != local drop; }; }';
const IS_BLOCKED = /gossip\s+cannot\s+pass\s+through\s+the\s+fence/;
const CONSUL_UNIT = `[Service]
User=consul
Environment=GOMAXPROCS=1
ExecStart=/usr/local/bin/consul agent -config-file /etc/consul.json
[Install]
WantedBy=multi-user.target`;

t.setTimeout(1_200_000);

/** The first block of code after a heading of the page. */
function blockAfter(heading: string): string {
  const [, block] = /^```\w+\n(.*?)^```$/ms.exec(PAGE.split(`### ${heading}\n`)[1] ?? '') ?? [];
  if (block === undefined) throw new Error(`docs/install/hosts.md has no code after "${heading}"`);
  return block;
}

/** The page's configuration, as a dry run, with the lab's network and shorter waits. */
function configuration(): string {
  const document = parseDocument(blockAfter('2. Configure'));
  for (const fence of [0, 1]) {
    document.deleteIn(['fences', fence, 'stage']);
    document.setIn(['fences', fence, 'admit', 'cidrs'], ['10.77.0.0/24']);
    document.setIn(['fences', fence, 'memory'], { window: WINDOW });
    document.setIn(['fences', fence, 'limits', 'probeInterval'], '1s');
  }
  return `${document}`;
}

function installPrograms(disk: string): void {
  const dist = copyDist();
  cpSync(dist.root, onDisk(disk, PACKAGE), { recursive: true });
  dist.remove();
  cpSync('deploy/systemd', onDisk(disk, `${PACKAGE}/deploy/systemd`), { recursive: true });
  symlinkSync(`${PACKAGE}/dist/ringfence.js`, onDisk(disk, '/usr/local/bin/ringfence'));
  cpSync(process.execPath, onDisk(disk, '/usr/local/bin/node'));
  const consul = execFileSync('sh', ['-c', 'command -v consul'], { encoding: 'utf8' }).trim();
  copyFileSync(consul, onDisk(disk, '/usr/local/bin/consul'));
}

const journalOf = (machine: Machine, unit: string) => machine.sh(`journalctl --sync; journalctl -o cat -u ${unit}`);
const propertyOf = (machine: Machine, unit: string, name: string) => machine.sh(`systemctl show -P ${name} ${unit}`);
const untilItWorks = (machine: Machine, script: string) =>
  eventually(script, PATIENCE_MS, async () => {
    const { ok, output } = await machine.attempt(script);
    if (!ok) await sleep(1_000);
    return ok ? undefined : output;
  });

t.test('docs/install/hosts.md under systemd', { skip }, async (t) => {
  const lab = createLab({ name: 'systemd' });
  const machines: Machine[] = [];
  t.teardown(async () => {
    for (const machine of t.passing() ? [] : machines)
      t.comment((await machine.attempt('journalctl -n 20 -u ringfence-host')).output);
    await Promise.all(machines.map((machine) => machine.cutPower()));
    await lab.close();
  });
  const hosts = ALL.split(' ').map((name) => lab.addHost(name)) as [Host, Host, Host];
  const firewalls = hosts.map((host) => furnish(lab, host, OPEN_PORTS));
  const before = setupOf(hosts[0]);
  for (const host of hosts) {
    const disk = lab.directory(host.name);
    installPrograms(disk);
    writeFileSync(onDisk(disk, '/etc/consul.json'), consulSettings(host, hosts[0], hosts.length, '/opt/consul'));
    const machine = await bootMachine(host, disk);
    machines.push(machine);
    await machine.sh(`useradd --system --uid ${CONSUL_UID} consul; install -d -o consul /opt/consul
      echo '${CONSUL_UNIT}' > /etc/systemd/system/consul.service; systemctl enable --now consul`);
  }
  await untilAlive(machines, ALL);
  const [first, second] = machines as [Machine, Machine];
  const complaints = async (pattern: RegExp) => {
    const journals = await Promise.all(machines.map((machine) => journalOf(machine, 'consul')));
    return journals.flatMap((journal) => journal.split('\n')).filter((line) => pattern.test(line));
  };
  /** What the members have logged of the power cuts so far. */
  let failures: string[] = [];
  const staysWhole = async (what: string) => {
    await sleep(AFTERMATH_MS);
    await untilAlive(machines, ALL);
    t.strictSame(await complaints(/EventMemberFailed/), failures, `no member failed ${what}`);
  };
  /** The last machine loses its power until the LAN pool has given it up. It boots with the firewall `rules`. */
  const reboot = async (rules?: string) => {
    const { host: dead, cutPower } = machines.pop() as Machine;
    await cutPower();
    await untilAlive(machines, 'a1 a2', ['lan']);
    const host = lab.addHost(dead.name, { ipv4: dead.ipv4 });
    if (rules !== undefined) host.exec('nft', [rules]);
    const machine = await bootMachine(host, lab.directory(dead.name));
    machines.push(machine);
    return machine;
  };
  const hasRejoined = async () => {
    await untilAlive(machines, ALL);
    failures = await complaints(/EventMemberFailed/);
  };
  const saysBlocked = (machine: Machine) =>
    eventually('the status names the blockage', PATIENCE_MS, async () => {
      const { output } = await machine.attempt('sleep 1; ringfence status');
      return IS_BLOCKED.test(output) ? undefined : output;
    });

  for (const machine of machines) {
    const commands = blockAfter('1. Install').replace('$(openssl rand -hex 32)', TOKEN);
    await machine.sh(commands.replace('$(npm root -g)/ringfence', PACKAGE));
    await machine.sh(`cat > /etc/ringfence/ringfence.yaml <<'END'\n${configuration()}END`);
    matches(t, await machine.sh(blockAfter('3. Start')), /consul\.prod\.dc1.*observe/s, 'status shows the ring');
  }
  const status = await first.sh('cat /proc/$(systemctl show -P MainPID ringfence-host)/status');
  matches(t, status, /^Uid:\t7946\t.*^CapEff:\t0+3000$/ms, 'the fence has its own user, NET_RAW and NET_ADMIN');

  await untilItWorks(machines[2] as Machine, `grep -rqF ${hosts[0].ipv4} /var/lib/ringfence/`);
  const blockedAtObserve = await reboot(AGAINST_SPOOFING);
  await saysBlocked(blockedAtObserve);
  await hasRejoined();
  await staysWhole('after a host had booted with a rule against spoofing, at observe');
  await blockedAtObserve.sh('nft delete table inet vpn');

  const isAt = async (stage: string, machine: Machine) => {
    const metrics = await machine.sh('curl -s localhost:9746/metrics');
    const fences = metrics.match(new RegExp(`^ringfence_stage{.*"${stage}".* 1$`, 'gm'));
    t.equal(fences?.length, 2, `both fences of ${machine.host.name} are at ${stage}`);
  };
  /** Moves both rings to `stage`, and checks that every fence has reached it. */
  const moveTo = async (stage: string) => {
    for (const ring of ['consul.prod.dc1', 'consul.prod.wan'])
      await first.sh(`RINGFENCE_TOKEN=${TOKEN} ringfence stage ${stage} --fleet --wait --ring ${ring}`, ROLLOUT_MAX_MS);
    for (const machine of machines) await isAt(stage, machine);
  };
  await moveTo('enforce');
  await staysWhole('in the rollout');

  for (const machine of machines)
    await machine.sh(
      `echo '${JSON.stringify([KEY, NEW_KEY])}' > /etc/ringfence/gossip.keys; systemctl reload ringfence-host`,
    );
  for (const change of [`-install ${NEW_KEY}`, `-use ${NEW_KEY}`, `-remove ${KEY}`])
    await first.sh(`consul keyring ${change}`);
  for (const machine of machines) await machine.sh('cat /opt/consul/serf/local.keyring > /etc/ringfence/gossip.keys');
  await staysWhole('while the key was changed');

  const pid = await propertyOf(first, 'ringfence-host', 'MainPID');
  await first.sh('echo "misspelt: 1" >> /etc/ringfence/ringfence.yaml');
  t.notOk((await first.attempt('systemctl reload ringfence-host')).ok, 'a reload of a wrong file fails');
  await first.sh("sed -i '$d' /etc/ringfence/ringfence.yaml; systemctl reload ringfence-host");
  t.equal(await propertyOf(first, 'ringfence-host', 'MainPID'), pid, 'the fence has outlived both reloads');

  firewalls[0]?.reload();
  await untilItWorks(first, 'journalctl -u ringfence-host | grep rules_restored');
  await staysWhole("when a firewall's reload flushed the rules");
  await first.sh(`nft '${AGAINST_SPOOFING}'`);
  // That is longer than memory.window, so the fence must keep its members without seeing their gossip.
  await sleep(90_000);
  const blocked = await first.attempt('ringfence status');
  t.comment(blocked.output);
  matches(t, blocked.output, IS_BLOCKED);
  lacks(t, blocked.output, 'not known', 'the fence reads the members from its app');
  await first.sh('nft delete table inet vpn');
  await staysWhole("while a VPN's rule against spoofing came and went");
  await first.sh('systemctl restart ringfence-host');
  await staysWhole('in a restart');
  await second.sh('systemctl kill --signal KILL ringfence-host');
  await staysWhole('in a crash');
  await untilItWorks(second, 'systemctl is-active ringfence-host');
  for (const machine of machines) await isAt('enforce', machine);

  const rebooted = await reboot();
  const startOf = async (unit: string) => Number(await propertyOf(rebooted, unit, 'ActiveEnterTimestampMonotonic'));
  t.ok((await startOf('ringfence-host')) < (await startOf('consul')), 'after a power cut Consul waits for its fence');
  await isAt('enforce', rebooted);
  await hasRejoined();
  lacks(t, await journalOf(rebooted, 'consul'), 'Failed to join', 'and its first join succeeds');

  // The other fences reject what has no label, so no hold can bring this member back.
  const blockedAtEnforce = await reboot(AGAINST_SPOOFING);
  await saysBlocked(blockedAtEnforce);
  await blockedAtEnforce.sh('nft delete table inet vpn');
  await hasRejoined();
  await isAt('enforce', blockedAtEnforce);

  await moveTo('accept');
  for (const machine of machines) await machine.sh(blockAfter('Remove the fence'));
  t.strictSame(setupOf(hosts[0]), before, 'the removal leaves the host as it was');
  await staysWhole('in the removal');
});
