import t from 'tap';
import type { Objection, Step } from '../../../src/control/adoption/readiness/readiness.ts';
import type { FenceReading } from '../../../src/control/ring/fence-reading.ts';
import { nextStepOf } from '../../../src/control/ring/next-step.ts';
import { matches } from '../../matches.ts';
import { row } from '../adoption/readiness/evidence-rows.ts';

function reading(name: string, change: Partial<Step>, waitsFor?: string): FenceReading {
  const step = { to: 'label', readiness: 'unknown', against: [], againstTotal: 0, notes: [], ...change };
  return { config: { name }, step, auto: true, waitsFor } as unknown as FenceReading;
}

function about(name: string, text = '', cuts = false): Objection {
  return { code: 'drops_labelled', name, address: '10.0.0.1', port: 7946, text, cuts };
}

t.test('each objection is listed once: first those that cut, then those that most fences share', async (t) => {
  const step = nextStepOf([
    reading('a', { against: [about('rare'), about('common'), about('common'), about('cut', 'mild')] }),
    reading('b', { against: [about('common'), about('cut', 'first', true)] }),
    reading('c', { against: [about('cut', 'second', true)] }),
  ]);
  t.strictSame(
    step?.against.map(({ objection, fences }) => [objection.name, objection.text, fences.join()]),
    [
      ['cut', 'first', 'a,b,c'],
      ['common', '', 'a,b'],
      ['rare', '', 'a'],
    ],
  );
});

t.test('a ring waits for its slowest fence, and shows the note about marks only once', async (t) => {
  const safe = reading('a', { readiness: 'safe', notes: ['marks', 'other'], unmarked: [row()] });
  const step = nextStepOf([safe, reading('b', { waitMs: 5_000 }, 'the leader'), reading('c', { waitMs: 1_000 })]);
  matches(t, step, { readiness: 'unknown', safe: 1, waitMs: 5_000, waitsFor: 'the leader', notes: ['other'] });
});
