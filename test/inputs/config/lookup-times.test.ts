/** The order of the timeouts that depend on `limits.strangerWait`. */
import t from 'tap';
import {
  ANSWER_WAIT_MS as CHECKS_WAIT_MS,
  MEMBER_WAIT_MS,
  SLOW_WAIT_MS,
} from '../../../src/control/probe/identity-probe.ts';
import { REPEAT_DELAY_MAX_MS } from '../../../src/control/probe/shared-answers.ts';
import { lookupTimesFor, STRANGER_WAIT_MS } from '../../../src/inputs/config/lookup-times.ts';
import { DNS_QUERY_TIMEOUT_MS as DNS_WAIT_MS, LAST_RETRY_MS } from '../../../src/inputs/discovery/dns.ts';
import { LOOKUP_TIMEOUT_MS } from '../../../src/inputs/discovery/resolver.ts';
import { PRESENCE_WAIT_MS } from '../../../src/proxy/pending-frames.ts';
import { configOf } from '../../control/fence/config-kit.ts';

const WAIT_MAX_MS = 60_000;

function isAscending(chain: readonly number[]): boolean {
  return chain.every((ms, i) => ms > (chain[i - 1] ?? 0));
}

t.test('every step of a look-up comes while the frames wait, for every allowed wait', async (t) => {
  t.throws(() => configOf({ limits: { strangerWait: `${WAIT_MAX_MS + 1}ms` } }), /strangerWait/);
  const isInOrder = (waitMs: number): boolean => {
    const { dnsRetriesMs, podAddressMs, nextCheckMs, unableMs } = lookupTimesFor(waitMs);
    const chains = [
      [...dnsRetriesMs, waitMs],
      [...dnsRetriesMs, LAST_RETRY_MS, DNS_WAIT_MS, LOOKUP_TIMEOUT_MS],
      [podAddressMs, waitMs],
      [2 * nextCheckMs, unableMs, waitMs],
    ];
    return chains.every(isAscending) && unableMs <= CHECKS_WAIT_MS;
  };
  const waits = Array.from({ length: WAIT_MAX_MS }, (_, i) => i + 1);
  t.equal(
    waits.find((waitMs) => !isInOrder(waitMs)),
    undefined,
  );
});

t.test('the default wait, a longer one and none have the same times', async (t) => {
  const expected = { dnsRetriesMs: [500, 1_500], podAddressMs: 1_500, nextCheckMs: 250, unableMs: 1_800 };
  for (const waitMs of [configOf({}).adoption.strangerWaitMs, WAIT_MAX_MS, 0])
    t.strictSame(lookupTimesFor(waitMs), expected, `${waitMs} ms`);
});

t.test('the timeouts that do not depend on the setting are in order', async (t) => {
  t.ok(isAscending([MEMBER_WAIT_MS, CHECKS_WAIT_MS, STRANGER_WAIT_MS]), 'the identity probe');
  t.ok(REPEAT_DELAY_MAX_MS + MEMBER_WAIT_MS + SLOW_WAIT_MS < PRESENCE_WAIT_MS, 'broadcasts wait for a slow member');
});
