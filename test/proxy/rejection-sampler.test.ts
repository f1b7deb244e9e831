import t from 'tap';
import type { Rejection } from '../../src/proxy/contract.ts';
import { createRejectionSampler } from '../../src/proxy/rejection-sampler.ts';

function rejection(address: string, change: Partial<Rejection> = {}): Rejection {
  const frame = { direction: 'inbound', transport: 'native', kind: 'packet', labelState: 'none' } as const;
  const peer = { address, port: 7946 };
  return { ...frame, peer, reason: 'peer_not_admitted', atMs: 1_000, label: new Uint8Array(0), bytes: 1, ...change };
}

t.test('a flood is sampled, and hides neither admitted peers nor connections', async (t) => {
  const isReported = createRejectionSampler((address) => address === 'member');
  const flood = Array.from({ length: 10_000 }, (_, i) => rejection(`outsider ${i}`));
  t.equal(flood.filter(isReported).length, 400);
  t.equal(isReported(rejection('member', { labelState: 'foreign', reason: 'label_foreign' })), false);
  t.equal(isReported(rejection('member', { reason: 'shield_bomb' })), true);
  t.equal(isReported(rejection('member', { reason: 'shield_bomb' })), false, 'once is enough');
  t.equal(isReported(rejection('second address', { kind: 'stream' })), true);
});
