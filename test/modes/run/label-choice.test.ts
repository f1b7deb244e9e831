import t from 'tap';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { chooseLabel, confirmsLabel, mayChangeLabel, type Voter } from '../../../src/modes/run/label-choice.ts';

const at = (stage: Stage, label: string, wantedLabel?: string | null): Voter => ({
  stage,
  label,
  wantedLabel,
  starting: false,
});
const NEW: Voter = { ...at('observe', 'name', null), starting: true };
const WANTS = at('observe', 'name', 'app');
const complete = (...peers: Voter[]) => ({ peers, isComplete: true });
const partial = (...peers: Voter[]) => ({ peers, isComplete: false });

t.test('at observe the label that all apps agree on is taken', async (t) => {
  t.equal(chooseLabel(WANTS, complete()), 'app', 'by the first fence');
  t.equal(chooseLabel(WANTS, complete(WANTS, at('observe', 'app', 'app'), NEW)), 'app');
  t.equal(chooseLabel(WANTS, complete(at('observe', 'app'))), 'app', 'beside a gateway that has it');
  t.equal(
    chooseLabel(at('observe', 'app', 'name'), complete(at('observe', 'app', 'name'))),
    'name',
    'and dropped again',
  );
});

t.test('no label is taken without that agreement', async (t) => {
  t.equal(chooseLabel(WANTS, complete(WANTS, at('observe', 'name', 'other'))), 'name');
  t.equal(chooseLabel(WANTS, complete(WANTS, at('observe', 'name'))), 'name', 'beside a fence that takes none');
  t.equal(chooseLabel(WANTS, partial(WANTS)), 'name', 'while a member does not answer');
  const other = at('observe', 'other', 'other');
  t.equal(chooseLabel(WANTS, complete(other, other)), 'name', "nor that of the others' apps");
});

t.test("a new fence takes the ring's label", async (t) => {
  t.equal(chooseLabel(NEW, partial()), 'name');
  t.equal(chooseLabel(NEW, partial(at('observe', 'app', 'app'))), 'app');
  t.equal(chooseLabel(NEW, partial(WANTS)), 'name', 'not one that is only proposed');
  t.equal(chooseLabel(NEW, partial(NEW, NEW, at('accept', 'app', 'next'))), 'app', 'also while apps change theirs');
  t.equal(chooseLabel(WANTS, complete(at('enforce', 'name', 'app'))), 'name', 'also where the ring translates');
});

t.test('fences that started with different labels come together', async (t) => {
  const [ours, theirs] = [at('enforce', 'name', 'app'), at('enforce', 'app', 'app')];
  t.equal(chooseLabel(ours, complete()), 'name', "a lone one does not take its app's above observe");
  t.equal(chooseLabel(ours, complete(theirs)), 'app');
  t.equal(chooseLabel(ours, complete(ours, theirs, theirs)), 'app');
  t.equal(chooseLabel(ours, complete(theirs, ours)), 'name', 'a tie changes nothing');
  const confirmed = { ...theirs, isLabelConfirmed: true };
  t.equal(chooseLabel(ours, complete(ours, ours, confirmed)), 'app', 'many new pods give way to one old one');
});

t.test('a label is confirmed by all who were asked, and then stays from accept on', async (t) => {
  t.strictSame(
    [complete(WANTS), complete(), partial(WANTS), complete(WANTS, at('observe', 'app'))].map((poll) =>
      confirmsLabel(poll, 'name'),
    ),
    [true, false, false, false],
  );
  t.strictSame([NEW, WANTS, at('observe', 'app', 'app'), at('accept', 'name', 'app')].map(mayChangeLabel), [
    true,
    true,
    false,
    false,
  ]);
});
