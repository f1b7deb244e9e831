/** What the reports say about a ring whose gossip passes unread. */
import t from 'tap';
import type { Situation } from '../../../src/control/adoption/readiness/situation.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { parseCidr } from '../../../src/core/policy/admission.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { eventsOf } from '../../../src/modes/leader/status/events.ts';
import { nextActionOf } from '../../../src/report/page/next-action.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { objectOf, overNodes, overviewAt, RING, troubledFence } from './scenes.ts';

const TLS = { tlsWithoutCertificates: () => true };
const KEY = { sealedWithoutKeys: true };
const LISTED = { cidrs: [parseCidr('10.0.0.0/24') ?? []].flat(), sources: [] };
const UNLISTED = { cidrs: [], sources: [] };

async function reportsOf(stage: Stage, secrecy: Partial<Situation>, config: Partial<FenceState['config']>) {
  const readable = troubledFence(stage, []);
  const situation = () => ({ ...readable.adoption.evidence.situation(), ...secrecy });
  const { object, gateways, nodes } = await overNodes([
    changed(readable, { config, adoption: { evidence: { situation } } }),
  ]);
  const [ring] = (await Promise.all(gateways.map(overviewAt))).flatMap(({ rings }) => rings);
  if (ring === undefined) throw new Error('the overview has no ring');
  return { ring, nodes, object, codes: object.allFindings?.map(({ code }) => code) };
}

t.test('with an allowlist, the ring is protected by address only, and no alert fires', async (t) => {
  for (const secrecy of [TLS, KEY]) {
    for (const stage of ['accept', 'enforce'] as const) {
      const { ring, object, codes } = await reportsOf(stage, secrecy, LISTED);
      t.strictSame(
        [ring.verdict.head, nextActionOf(ring).kind, object.verdict, codes],
        [`${RING} is protected by address only`, 'none', 'AddressOnly', ['address_only']],
      );
      const events = eventsOf(undefined, object).map(({ type, reason }) => `${type} ${reason}`);
      t.strictSame(events, ['Normal AddressOnly']);
    }
  }
});

t.test('such a ring is Ready at accept under auto, but not if enforce is configured', async (t) => {
  const { nodes } = await reportsOf('accept', TLS, LISTED);
  const readyWith = (stage: 'auto' | 'enforce') =>
    objectOf(nodes, { spec: { stage } }).conditions.find(({ type }) => type === 'Ready')?.status;
  t.strictSame([readyWith('auto'), readyWith('enforce')], ['True', 'False']);
});

t.test("if the fences keep the app's label, the leader learns that no member relies on the label alone", async (t) => {
  const labelModes = { sends: 'own', takes: 'own', wire: 'own', keepsAppLabel: true } as const;
  const unadmittedAt = async (stage: Stage) =>
    (await reportsOf(stage, { ...KEY, tableMs: 0, labelModes }, LISTED)).nodes[0]?.report?.unadmitted;
  t.strictSame([await unadmittedAt('accept'), await unadmittedAt('observe')], [[], undefined]);
});

t.test('without an allowlist, the ring is not protected', async (t) => {
  for (const [stage, secrecy] of [
    ['accept', KEY],
    ['enforce', TLS],
  ] as const) {
    const { ring, codes } = await reportsOf(stage, secrecy, UNLISTED);
    t.strictSame([ring.verdict.head, codes], [`${RING} is not protected`, ['members_unknown', 'not_protected']]);
  }
});

t.test('no such claim is made at observe, if TLS is rejected, or if the fences require their label', async (t) => {
  for (const { ring } of [
    await reportsOf('observe', TLS, LISTED),
    await reportsOf('accept', TLS, { ...LISTED, unterminatedTls: 'reject' }),
    await reportsOf('enforce', KEY, UNLISTED),
  ])
    t.equal(ring.verdict.head, `The members of ${RING} are not known`);
});
