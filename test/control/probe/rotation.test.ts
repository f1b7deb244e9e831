import t from 'tap';
import { ProbeRotation, TRIES } from '../../../src/control/probe/rotation.ts';

/** Ten members, 0 to 9, that have all been asked until they rest. Those in `odd` give unexpected answers. */
function stand(odd: string) {
  const [turns, state] = [new ProbeRotation(), { odd, suspect: '', due: '' }];
  const candidateOf = (key: string) => ({
    key,
    known: `${state.suspect.includes(key)}`,
    isAsExpected: !state.odd.includes(key),
    isDue: state.due.includes(key),
  });
  const rounds = (length: number, quota: number) =>
    Array.from({ length }, () => [...turns.next([...'0123456789'].map(candidateOf), quota)].join(''));
  return { turns, state, rounds, first: rounds(TRIES + 1, 0) };
}

t.test('all are asked at the start, and then in turn', async (t) => {
  const { first, rounds } = stand('');
  t.strictSame(first, ['0123456789', '', '', '']);
  t.strictSame(rounds(6, 2), ['01', '23', '45', '67', '89', '01']);
  t.strictSame(rounds(1, Number.POSITIVE_INFINITY), ['0123456789']);
});

t.test('news is asked about once, a surprise a few times, and what is due always', async (t) => {
  const { state, rounds } = stand('');
  Object.assign(state, { suspect: '3', odd: '5', due: '7' });
  t.strictSame(rounds(4, 0), ['357', '57', '57', '7']);
});

t.test('unexpected answers get half of the quota, and are all checked when one has changed', async (t) => {
  const { state, first, rounds } = stand('789');
  t.strictSame(first, ['0123456789', '789', '789', '']);
  t.strictSame(rounds(4, 2), ['07', '18', '29', '37']);
  state.odd = '89';
  t.strictSame(rounds(2, 0), ['89', '']);
});

t.test('a question about news that could not be sent is repeated, a few times', async (t) => {
  const { turns, state, rounds } = stand('');
  state.suspect = '4';
  for (let i = 0; i <= TRIES; i++) {
    t.strictSame(rounds(1, 0), [i < TRIES ? '4' : '']);
    turns.repeat('4');
  }
});
