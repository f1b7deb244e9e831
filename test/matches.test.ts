import { inspect } from 'node:util';
import t, { type Test } from 'tap';
import { containing, differencesOf, including, lacks, matches, rejects, startingWith, throws } from './matches.ts';

/** Each row has a pattern, a value that fits it, and values that do not. */
const CASES: [pattern: unknown, fits: unknown, ...others: unknown[]][] = [
  ['safe', 'safe', 'unsafe', ['safe'], undefined],
  [1, 1, '1', true, 1n],
  [null, null, undefined, 0],
  [[], [], [1], {}, '', undefined],
  [[1], [1], [1, 2], [], { 0: 1, length: 1 }],
  [{}, {}, { a: 1 }, [], new Map([[1, 2]]), null],
  [{ a: { b: [] } }, { a: { b: [], c: 1 }, d: 2 }, { a: { b: [1] } }, { a: null }, {}],
  [{ error: undefined }, {}, { error: null }, undefined],
  [/1|undefined/g, 'a1', 'a', 1, ['1'], undefined],
  [Number, 1, '1', undefined],
  [RangeError, new RangeError(), new Error()],
  [{ message: 'no' }, new Error('no'), new Error('not')],
  [Buffer.of(1), Uint8Array.of(1), Buffer.of(1, 2), [1]],
  [new Set([1]), new Set([1]), new Set([1, 2])],
  [containing('a.(b'), 'xa.(by', 'xax(by', ['a.(b']],
  [including({ a: 1 }), [{ a: 2 }, { a: 1 }, { a: 1 }], [{ a: 2 }], [], { a: 1 }],
  [startingWith(['a', 'b']), ['a', 'b', 'c'], ['a'], ['c', 'a', 'b'], 'ab'],
];

t.test('a pattern accepts only what it names', async (t) => {
  for (const [pattern, fits, ...others] of CASES) {
    t.strictSame(differencesOf(fits, pattern, 'found'), [], `accepts ${inspect(fits)}`);
    for (const other of others) t.not(differencesOf(other, pattern, 'found').length, 0, `refuses ${inspect(other)}`);
  }
});

t.test('every difference is named by its path', async (t) => {
  const differences = differencesOf({ a: [{ b: 1 }], c: [1] }, { a: [{ b: 2 }], c: [] }, 'found');
  t.strictSame(differences, ['found.a[0].b', 'found.c.length']);
});

t.test('a part that everything has is refused', async (t) => {
  t.throws(() => containing(''), RangeError);
  t.throws(() => startingWith([]), RangeError);
});

t.test('the assertions pass and fail', async (t) => {
  const probe = { pass: () => true, fail: () => false } as unknown as Test;
  const fail = (): never => {
    throw new Error('unsafe');
  };
  t.ok(matches(probe, 'safe', 'safe'));
  t.notOk(matches(probe, 'unsafe', 'safe'));
  t.ok(lacks(probe, 'text', 'key'));
  t.notOk(lacks(probe, 'a key', 'key'));
  t.notOk(lacks(probe, 'a key', /k.y/));
  t.notOk(lacks(probe, undefined, 'key'));
  t.ok(throws(probe, fail, { message: 'unsafe' }));
  t.notOk(throws(probe, fail, { message: 'safe' }));
  t.notOk(throws(probe, () => {}, Error));
  t.ok(await rejects(probe, Promise.resolve().then(fail), { message: 'unsafe' }));
  t.notOk(await rejects(probe, Promise.resolve().then(fail), { message: 'safe' }));
  t.notOk(await rejects(probe, Promise.resolve(), Error));
});
