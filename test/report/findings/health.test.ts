/** The findings about a ring's own health, from gossip to the headline and the object. test/interop/health.test.ts has real members. */

import t from 'tap';
import { eventsOf } from '../../../src/modes/leader/status/events.ts';
import { createCorrectedClock } from '../../base/process/fake-clock.ts';
import { changed, type StateChange } from '../../control/fence/state-kit.ts';
import { alive, appFrame, dead, ping, recordPair, START_MS } from '../../core/gossip/frames.ts';
import { BASE, ringPair } from '../../core/gossip/merged-ring.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overNodes, overviewAt, UNFENCED } from './scenes.ts';

/** A ring whose member has died, and whose gossip has named its instance every 10 s since. */
function afterDeath(seconds: number, id = 'prod-7', isStillNamed = true, clockErrorMs = 0) {
  const fence = { ...fedFence(), env: { clock: createCorrectedClock(START_MS - clockErrorMs, clockErrorMs) } };
  const name = (one: string, address: string, beatMs: number) =>
    recordPair(
      fence.inspection.gossip,
      { ...BASE, atMs: fence.context.now() },
      ringPair(one, address, beatMs - clockErrorMs),
    );
  fence.hear(alive(id, '10.0.0.7'));
  name(id, '10.0.0.7', START_MS);
  fence.hear(dead(id));
  for (let s = 0; s < seconds; s += 10) {
    fence.pass(10_000);
    name('prod-0', '10.0.0.0', fence.context.now());
    if (isStillNamed) name(id, '10.0.0.7', START_MS);
  }
  return fence;
}

async function codesOf(fence: Parameters<typeof changed>[0], change: StateChange = {}, pods?: object[]) {
  const gateway = pods && gatewayState({ podsOf: () => pods as { name: string }[] });
  const { rings } = await overviewAt({ ...processOf(changed(fence, change)), ...(gateway && { gateway }) });
  return rings[0]?.findings?.map(({ code }) => code) ?? [];
}
const isDead = async (...given: Parameters<typeof codesOf>) => (await codesOf(...given)).includes('dead_instance');

t.test('a dead instance is named after a minute, and makes the ring unready', async (t) => {
  t.equal(await isDead(afterDeath(60)), false);
  const [before, { object }] = [await overNodes([afterDeath(0)]), await overNodes([afterDeath(70, "prod'7 $x")])];
  matches(t, object, { verdict: 'DeadInstance', findings: { text: /"curl -d forget=prod%277%20%24x http:/ } });
  matches(t, object.conditions[0], { type: 'Ready', status: 'False', reason: 'DeadInstance' });
  matches(t, eventsOf(before.object, object), [{ type: 'Warning', reason: 'DeadInstance' }]);
});

t.test('the age of a heartbeat does not depend on a process clock that started wrong', async (t) => {
  for (const errorMs of [600_000, -600_000]) {
    t.equal(await isDead(afterDeath(60, 'prod-7', true, errorMs)), false, `${errorMs} ms`);
    t.equal(await isDead(afterDeath(70, 'prod-7', true, errorMs)), true, `${errorMs} ms`);
  }
});

t.test('an instance that may be alive, come back or have left is not called dead', async (t) => {
  const fence = afterDeath(70);
  const peer = { name: 'prod-0', ready: true };
  t.equal(await isDead(fence, {}, [peer]), true);
  t.equal(await isDead(afterDeath(900), {}, [peer, { name: 'prod-7' }]), false, 'its pod exists');
  t.equal(await isDead(fence, {}, [peer, { name: 'prod-6' }]), false, 'its pod waits for the one before it');
  t.equal(await isDead(afterDeath(600), {}, [peer, { name: 'prod-6' }]), true);
  t.equal(await isDead(afterDeath(70, 'prod-7', false)), false, 'no gossip has named it since');
  const missing = (address: string, isApart: boolean) => ({ missing: () => [{ name: 'x', address, isApart }] });
  t.equal(await isDead(fence, { adoption: missing('10.0.0.7', false) }), false, 'its address is listed');
  t.equal(await isDead(fence, { adoption: missing('10.0.0.9', true) }), false, 'the ring is split');
  t.equal(await isDead(fence, { adoption: { cutOffs: () => [UNFENCED] } }), false, 'a member is cut off');
});

/** A ring whose gossip has listed prod-0 in the `live` keys, and a long-dead instance in the `stale` keys, for two minutes. */
async function withKeys(
  live: readonly string[],
  stale: readonly string[],
  address = '10.0.0.7',
  ageMs = 180_000,
  pods?: { name: string }[],
) {
  const fence = fedFence();
  const name = (key: string, pair: ReturnType<typeof ringPair>) =>
    recordPair(fence.inspection.gossip, { ...BASE, atMs: fence.context.now() }, { ...pair, key });
  for (let s = 0; s < 120; s += 10) {
    fence.pass(10_000);
    for (const key of live) name(key, ringPair('prod-0', '10.0.0.0', fence.context.now()));
    for (const key of stale) name(key, ringPair('prod-7', address, START_MS - ageMs));
  }
  const { rings } = await overviewAt({
    ...processOf(fence),
    ...(pods && { gateway: gatewayState({ podsOf: () => pods }) }),
  });
  return rings[0]?.findings ?? [];
}

t.test("the requests that forget an instance cover all of its hash rings, at the app's own paths", async (t) => {
  const requestOf = async (...keys: string[]) => /run "(.*)"(.*)/.exec((await withKeys(keys, keys))[0]?.text ?? '');
  const curl = (path: string) => `curl -d forget=prod-7 http://HOST:HTTP_PORT${path}`;
  const ofLoki = await requestOf('collectors/ring', 'collectors/pattern-ring', 'rulers/rulers');
  t.equal(ofLoki?.[1], ['/ring', '/pattern/ring', '/ruler/ring'].map(curl).join('; '));
  t.equal((await requestOf('collectors/segment-writer-ring'))?.[1], curl('/ring-segment-writer'));
  const ofAnyApp = await requestOf('collectors/ring', 'collectors/distributor');
  t.equal(ofAnyApp?.[1], ['/distributor/ring', '/ingester/ring'].map(curl).join('; '));
  matches(t, ofAnyApp?.[2], /\(\/ring in some apps\)\.$/);
  const withUnknownKey = await requestOf('collectors/ring', 'collectors/novel');
  matches(t, withUnknownKey?.[2], /Ringfence does not know the URL for collectors\/novel/);
});

t.test('an instance in a key that no component uses is a note, also at an address that is not allowed', async (t) => {
  const day = 86_400_000;
  for (const address of ['10.0.0.7', '10.9.9.9']) {
    const findings = await withKeys(['collectors/ring'], ['collectors/store-gateway'], address, day);
    t.equal(findings[0]?.code, 'isolated');
    const note = findings.find(({ code }) => code === 'hash_ring_unused');
    matches(t, note, { level: 'note', text: /collectors\/store-gateway/ });
  }
  const withoutIngesters = await withKeys(['collectors/distributor'], ['collectors/ring'], '10.0.0.7', day);
  matches(t, withoutIngesters[0], { code: 'dead_instance' });
  const withPod = await withKeys(['collectors/ring'], ['collectors/store-gateway'], '10.0.0.7', day, [
    { name: 'prod-7' },
  ]);
  t.equal(withPod[0]?.code, 'instances_without_member', 'the component is down');
});

/** For 40 s, the members at these addresses answer the app's pings only over TCP. */
function loseAcks(fence: ReturnType<typeof fedFence>, addresses: readonly string[]) {
  for (let i = 0; i < 4; i++) {
    for (const address of addresses) {
      const stream = { atMs: fence.context.now(), kind: 'stream', peer: { address, port: 7946 } } as const;
      fence.inspection.gossip?.message(appFrame(stream), ping('', 'prod-0'));
      fence.inspection.gossip?.message(appFrame({ ...stream, answer: true }), {
        type: 'ackResp',
        SeqNo: 1,
        Payload: new Uint8Array(0),
      });
    }
    fence.pass(10_000);
  }
  return fence;
}

t.test(
  'UDP is not reported as blocked to a member that may be foreign, because its own fence may drop it',
  async (t) => {
    const fence = fedFence();
    fence.inspection.gossip?.setIdentity({ cidrs: [], names: [], dns: ['10.0.0.0', '10.0.0.1', '10.0.0.2'] });
    fence.hear(alive('other-1', '10.9.0.1'));
    fence.pass(60_000);
    const codes = await codesOf(loseAcks(fence, ['10.9.0.1']));
    t.ok(codes.includes('merge_suspected'));
    t.notOk(codes.includes('udp_blocked'));
  },
);

t.test('NAT is offered as a possible cause, and does not set the verdict', async (t) => {
  const behindNat = { adoption: { own: { has: () => false, port: 7946 } } };
  const reportOf = async (addresses: string[], change: StateChange) => {
    const [ring] = (await overviewAt(processOf(changed(loseAcks(fedFence(), addresses), change)))).rings;
    return [ring?.verdict.code, /prod-0 .* may advertise a wrong address/.test(JSON.stringify(ring?.signals))];
  };
  t.strictSame(await reportOf([], behindNat), ['isolated', false]);
  t.strictSame(await reportOf(['10.0.0.1', '10.0.0.2'], behindNat), ['udp_blocked', true]);
  t.strictSame(await reportOf(['10.0.0.1', '10.0.0.2'], {}), ['udp_blocked', false]);
});

t.test('a healthy ring is no better protected than at its lowest fence', async (t) => {
  const fences = [fedFence(), fedFence({ stage: 'label', app: 1 })];
  for (const fence of fences) fence.pass(60_000);
  t.equal((await overNodes(fences)).object.findings?.head, 'Gossip in tempo.prod is healthy, and partly protected');
});

t.test('a member that is no longer listed is suspected only once gossip names it again', async (t) => {
  const codesAfter = async (isNamedAgain: boolean) => {
    const fence = fedFence({ members: 0 });
    fence.hear(alive('prod-7', '10.0.0.7'));
    fence.pass(90_000);
    fence.inspection.gossip?.setIdentity({ cidrs: [], names: [], dns: ['10.0.0.0'] });
    if (isNamedAgain) fence.hear(alive('prod-7', '10.0.0.7'));
    const [ring] = (await overviewAt(processOf(fence))).rings;
    return [ring?.verdict.code, ring?.members.rows[0]?.evidence.startsWith('It was a member')];
  };
  t.strictSame(
    [await codesAfter(false), await codesAfter(true)],
    [
      ['members_unknown', true],
      ['merge_suspected', false],
    ],
  );
});
