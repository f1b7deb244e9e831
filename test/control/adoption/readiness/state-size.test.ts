import t from 'tap';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import { matches } from '../../../matches.ts';
import { situation } from './evidence-rows.ts';

t.test("accept is not safe while the app's state exceeds a limit, although nothing was rejected", async (t) => {
  const bytes = 22 * 2 ** 20;
  const oversizeState = { bytes, uses: [{ setting: 'userStateBytes', bytes, limitBytes: 20 * 2 ** 20 }] } as const;
  t.equal(readiness('accept', situation([], { stage: 'observe' })).readiness, 'safe');
  matches(t, readiness('accept', situation([], { stage: 'observe', oversizeState })), {
    readiness: 'unsafe',
    against: [{ code: 'would_reject', text: /state \(22 MiB\) exceeds a limit: raise limits.userStateBytes/ }],
  });
});
