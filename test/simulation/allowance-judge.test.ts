import t from 'tap';
import { type AllowedAddress, judgeAllowance, REVOKED_WITHIN_MS } from './allowance-judge.ts';

const DELETED = { name: 'logs-1', deletion: { atMs: 1_000, wasKnown: true } };
const RUNNING = { name: 'logs-2', deletion: undefined };

function judge(changes: Partial<AllowedAddress>): string | undefined {
  return judgeAllowance({
    nowMs: 3_000,
    fence: 'logs-0',
    address: '10.0.2.7',
    owners: [DELETED],
    cidrs: [],
    ...changes,
  });
}

t.test('an address must not stay allowed after its gateway has seen the deletion', async (t) => {
  t.equal(judge({}), 'ALLOWED: logs-0 allows 10.0.2.7, 2.0 s after its gateway saw that logs-1 was deleted');
  t.ok(judge({ nowMs: 1_001 + REVOKED_WITHIN_MS }));
  t.ok(judge({ cidrs: ['192.168.77.0/24'] }), 'an unrelated CIDR explains nothing');
});

t.test('an allowance is no fault if something else explains it', async (t) => {
  t.equal(judge({ nowMs: 1_000 + REVOKED_WITHIN_MS }), undefined, 'the gateway is still acting on the deletion');
  t.equal(judge({ cidrs: ['10.0.2.0/24'] }), undefined, 'a CIDR');
  t.equal(judge({ owners: [DELETED, RUNNING] }), undefined, 'a newer pod');
  t.equal(judge({ owners: [RUNNING, DELETED] }), undefined, 'an older pod that the API server may still list there');
  const unknown = { name: 'logs-1', deletion: { atMs: 1_000, wasKnown: false } };
  t.equal(judge({ owners: [unknown] }), undefined, 'the gateway has never received the pod');
});
