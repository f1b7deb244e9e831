/** Which annotation values a user may write, and what they mean. */
import t from 'tap';
import {
  essentialError,
  parseAnnotation,
  parseAnnotations,
} from '../../../../src/modes/gateway/members/annotations.ts';
import { matches } from '../../../matches.ts';

const INVALID = Symbol('invalid');

const VALUES: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  fence: { on: true, true: true, off: false, false: false, yes: INVALID },
  port: { '1': [1], '65535': [65_535], '80, 80,81': [80, 81], '0': INVALID, '65536': INVALID, '80,0': INVALID },
  'admin-port': { '1': 1, '65535': 65_535, '65536': INVALID, '0': INVALID, '1e3': INVALID },
  uid: { '2147483647': 2_147_483_647, '2147483648': INVALID },
  'admit-dns': { a: ['a'], ' a,\n b,': ['a', 'b'], ' , ': INVALID },
  'admit-pods': { on: true, off: false, 'app=tempo': 'app=tempo' },
};

for (const [name, cases] of Object.entries(VALUES)) {
  t.test(`the values of ringfence.dev/${name}`, async (t) => {
    for (const [text, expected] of Object.entries(cases)) {
      const parsed = parseAnnotation(name, text);
      t.strictSame('value' in parsed ? parsed.value : INVALID, expected, JSON.stringify(text));
    }
  });
}

t.test('only an invalid annotation without a safe default keeps a pod from being fenced', async (t) => {
  t.equal(essentialError(parseAnnotations({ shield: 'maybe' }, {})), undefined);
  matches(t, essentialError(parseAnnotations({ shield: 'maybe', wire: 'maybe' }, {})), /annotation: .*\/wire /);
  matches(t, essentialError(parseAnnotations({}, { wire: 'maybe' })), /on its namespace: .*\/wire /);
});
