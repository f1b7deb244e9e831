import t from 'tap';
import { isProofExpiring, reasonsToPing } from '../../../src/control/fence/ping-reasons.ts';
import {
  fenceAt,
  LEG,
  NO_FENCE,
  NOW_MS,
  probe,
  row,
  situation,
  WINDOW_MS,
} from '../adoption/readiness/evidence-rows.ts';

t.test('an old proof is renewed only where something depends on it', async (t) => {
  const ownMs = NOW_MS - 0.6 * WINDOW_MS;
  const old = { ownMs, probe: probe({ ...LEG.answered, askedMs: ownMs }) };
  const isDue = (member: object, ring = {}) =>
    isProofExpiring(row({ ...old, ...member }), situation([], { stage: 'enforce', ...ring }));
  t.equal(isDue({}), false);
  t.strictSame(
    [isDue({ leaving: true }), isDue({ fence: NO_FENCE }), isDue({}, { stage: 'label' })],
    [true, true, true],
  );
  t.equal(isDue({}, { labelModes: { sends: 'own', takes: 'own', wire: 'own' } }), true);
  t.equal(isDue({ leaving: true, ownMs: NOW_MS }), false, 'its gossip has renewed it');
  t.equal(isDue({ leaving: true, probe: probe(LEG.silent) }), false, 'it was asked a moment ago');
});

t.test('a change of the member, its fence or its marks is news, and a newer answer is not', async (t) => {
  const reasons = (member: object, ...unmarked: string[]) =>
    reasonsToPing(
      row(member),
      situation([row(), row(), row()], { marks: { whenDown: undefined, unmarked: new Set(unmarked) } }),
    );
  for (const news of [reasons({ changedMs: 1 }), reasons({ fence: fenceAt('accept') }), reasons({}, '10.0.0.1')])
    t.not(news, reasons({}));
  t.equal(reasons({ fence: fenceAt('label', { atMs: NOW_MS }) }), reasons({}));
  t.equal(reasons({}, '10.0.0.1', '10.0.0.2'), reasons({}), 'the network wipes the marks');
});
