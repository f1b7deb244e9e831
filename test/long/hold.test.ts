/**
 * serf and dskit outlive a fence that is dead, frozen or that stutters, at every stage, and from `accept` on a foreigner stays out meanwhile.
 * HOLD_SECONDS sets how long the fence is away.
 */
import t from 'tap';
import { STAGES } from '../../src/core/policy/stage.ts';
import { eventually } from '../interop/peers.ts';
import { APPS, type App } from '../kubernetes/rig/rings/apps.ts';
import { startDns } from '../lab/dns.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lists } from '../netns/hold-kit.ts';
import { sleep, until } from '../netns/transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'serf']);
const NAME = 'ring.test';
const NAMES = ['one', 'three', 'two'];
/** Longer than dskit takes to give a silent member up. */
const AWAY_MS = 1_000 * Number(process.env['HOLD_SECONDS'] ?? 35);
const AFTER_MS = 8_000;

t.setTimeout(24 * (AWAY_MS + PATIENCE_MS));
t.jobs = 4;

const signal = (fence: Fence, name: 'SIGSTOP' | 'SIGCONT') => process.kill(fence.process().pid, name);

/** Each resolves once the fence has been away and is back. */
const WAYS: Readonly<Record<string, (fence: Fence, meanwhile: () => Promise<void>) => Promise<void>>> = {
  async 'is dead'(fence, meanwhile) {
    await fence.kill9();
    await Promise.all([meanwhile(), sleep(AWAY_MS)]);
    await fence.start();
  },
  async 'is frozen'(fence, meanwhile) {
    signal(fence, 'SIGSTOP');
    await Promise.all([meanwhile(), sleep(AWAY_MS)]).finally(() => signal(fence, 'SIGCONT'));
  },
  async 'runs for a ninth of the time'(fence, meanwhile) {
    const stutter = async () => {
      for (const endMs = Date.now() + AWAY_MS; Date.now() < endMs; await sleep(100)) {
        signal(fence, 'SIGSTOP');
        await sleep(800);
        signal(fence, 'SIGCONT');
      }
    };
    await Promise.all([stutter(), meanwhile()]);
  },
};

async function untilWhole(ring: readonly App[]): Promise<void> {
  for (const app of ring) {
    await eventually('the ring is whole', PATIENCE_MS, async () => {
      const alive = await app.alive();
      return alive.length >= ring.length ? undefined : `${alive}`;
    });
  }
}

const logged = (ring: readonly App[], pattern: RegExp) =>
  ring.flatMap(({ process }) => process.lines().filter((line) => pattern.test(line)));

for (const [kind, startApp] of Object.entries(APPS)) {
  for (const stage of STAGES) {
    t.test(`${kind} at ${stage}`, { skip }, async (t) => {
      const lab = createLab({ name: `${kind}-${stage}` });
      t.teardown(() => lab.close());
      const dns = await startDns(lab);
      t.teardown(() => dns.close());
      const hosts = NAMES.map((name) => lab.addHost(name));
      const addresses = hosts.map(({ ipv4 }) => ipv4);
      dns.set(NAME, addresses);
      for (const host of hosts) dns.use(host);
      const settings = { name: 'ring', cluster: 'ours', stage, admit: { dns: [`${NAME}.`] }, transparent: {} };
      const [fence] = (await Promise.all(hosts.map((host) => host.fence({ fences: [settings] })))) as [Fence];
      const startRing = async (places: readonly Host[]) => {
        const ring = await Promise.all(places.map((host) => startApp(lab, host, 'ipv4')));
        for (const app of ring.slice(1)) await until('the join', () => app.join(ring[0] as App));
        await untilWhole(ring);
        return ring;
      };
      const ring = await startRing(hosts);
      const control = await startRing(NAMES.map((name) => lab.addHost(`control-${name}`)));
      const foreigner = await startApp(lab, lab.addHost('foreigner'), 'ipv4');
      const hasMarks = () => addresses.slice(1).every((address) => lists(hosts[0] as Host, 'marking', address));
      if (stage !== 'observe') await until('marks have come', hasMarks);

      for (const [way, beAway] of Object.entries(WAYS)) {
        await t.test(`the fence ${way}`, async (t) => {
          await beAway(fence, async () => {
            if (stage !== 'observe') t.equal(await foreigner.join(ring[0] as App), false, "a foreigner's join fails");
          });
          await sleep(AFTER_MS);
          const [lost, ofControl] = [ring, control].map((apps) => logged(apps, /Marking \S+ as failed/));
          t.strictSame(lost, [], 'no member is given up', { ofControl });
          for (const app of ring)
            t.strictSame([...new Set(await app.known())].sort(), NAMES, 'nobody foreign is known');
          const [ours, theirs] = [ring, control].map((apps) => logged(apps, /Suspect \S+ has failed/).length);
          t.comment(`${ours} suspicions so far, and ${theirs} in the control ring`);
        });
      }
    });
  }
}
