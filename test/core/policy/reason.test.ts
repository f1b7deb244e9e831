import t from 'tap';
import { DROP_REASONS } from '../../../src/core/policy/counters.ts';
import { FRAME_STATES, isMalformed, LABEL_STATES, labelStateOf } from '../../../src/core/policy/decide.ts';
import {
  LIMITED_REASONS,
  REASON_INDEX,
  REASON_SENTENCES,
  REFUSED_REASONS,
  REJECT_REASONS,
  SHIELD_REASONS,
} from '../../../src/core/policy/reason.ts';
import { needsTranslation, STAGE_INDEX, STAGES, whyNotObserve, wireLabelMode } from '../../../src/core/policy/stage.ts';
import { MALFORMED_REASONS } from '../../../src/core/protocol/reason.ts';
import { matches } from '../../matches.ts';

t.test('the list of reasons is closed: malformed, refused, shielded and limited, each once', async (t) => {
  t.strictSame(REJECT_REASONS, [...MALFORMED_REASONS, ...REFUSED_REASONS, ...SHIELD_REASONS, ...LIMITED_REASONS]);
  t.equal(new Set(REJECT_REASONS).size, REJECT_REASONS.length);
  for (const reason of [...REJECT_REASONS, ...DROP_REASONS]) matches(t, reason, /^[a-z]+(_[a-z]+)*$/);
  for (const reason of DROP_REASONS)
    t.notOk((REJECT_REASONS as readonly string[]).includes(reason), `${reason}: a fault`);
});

t.test('every reason has its number and a sentence of its own', async (t) => {
  for (const [i, reason] of REJECT_REASONS.entries()) {
    t.equal(REASON_INDEX[reason], i);
    matches(t, REASON_SENTENCES[reason], /^[A-Z].{20,}\.$/, reason);
  }
  t.strictSame(Object.keys(REASON_SENTENCES).sort(), [...REJECT_REASONS].sort());
  t.equal(new Set(Object.values(REASON_SENTENCES)).size, REJECT_REASONS.length);
});

t.test('every malformed reason is a frame state, and is told as malformed', async (t) => {
  for (const state of FRAME_STATES) {
    const malformed = (MALFORMED_REASONS as readonly string[]).includes(state);
    t.equal(isMalformed(state), malformed, state);
    t.equal(labelStateOf(state), malformed ? 'malformed' : state.replace('sealed', 'own'));
  }
  const shown = new Set(FRAME_STATES.map(labelStateOf));
  t.strictSame([...shown].sort(), [...LABEL_STATES].sort(), 'and every label state can be seen');
});

t.test('the stages are in the order of adoption, and their numbers are that order', async (t) => {
  t.strictSame(STAGES, ['observe', 'accept', 'label', 'enforce']);
  for (const [i, stage] of STAGES.entries()) t.equal(STAGE_INDEX[stage], i, stage);
});

t.test('an app needs no translation only where observe would let it talk to the wire', async (t) => {
  const fits = (sends: 'none' | 'own', takes: 'none' | 'own' | 'any', wire: 'none' | 'own') =>
    !needsTranslation({ sends, takes, wire });
  t.ok(fits('none', 'none', 'none'), 'an app that predates labels, on a bare wire');
  t.ok(fits('none', 'any', 'none'));
  t.notOk(fits('none', 'own', 'none'), 'it would drop what the wire carries');
  t.notOk(fits('own', 'own', 'none'), 'a native label on a bare wire');
  t.notOk(fits('own', 'any', 'none'), 'it would send what the wire drops');
  t.notOk(fits('own', 'none', 'none'));
  t.ok(fits('own', 'own', 'own'), 'a native label on a labelled wire');
  t.ok(fits('own', 'any', 'own'));
  t.notOk(fits('own', 'none', 'own'), "upstream's SkipInboundLabelCheck takes no label");
  t.notOk(fits('none', 'none', 'own'));
  t.notOk(fits('none', 'any', 'own'));
  t.notOk(fits('none', 'own', 'own'));
});

t.test('an app that needs translation is told why it cannot be at observe', async (t) => {
  t.equal(whyNotObserve({ sends: 'none', takes: 'any', wire: 'none' }), undefined);
  matches(
    t,
    whyNotObserve({ sends: 'own', takes: 'any', wire: 'none' }),
    /^observe is not possible: .*app.sends: own, app.takes: any, wire: none/,
  );
});

t.test('only accept speaks what the wire speaks; later stages speak the own label', async (t) => {
  t.equal(wireLabelMode('accept', 'none'), 'none');
  t.equal(wireLabelMode('accept', 'own'), 'own');
  for (const stage of ['label', 'enforce'] as const) {
    t.equal(wireLabelMode(stage, 'none'), 'own');
    t.equal(wireLabelMode(stage, 'own'), 'own');
  }
});
