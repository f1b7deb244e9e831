import t from 'tap';
import { type Cidr, createAdmission, NO_ADMISSION_RULES, parseCidr } from '../../../src/core/policy/admission.ts';
import { choosePod, type RingService, unfencedServicesNote } from '../../../src/core/policy/ring-services.ts';
import { matches } from '../../matches.ts';

const pod = (last: number) => ({ address: `10.0.0.${last}`, port: 7946 });
const SERVICE: RingService = { name: 'default/join', address: '10.96.0.5', port: 7946, pods: [1, 2, 3].map(pod) };

t.test('a join goes to another pod, and to a fit one if there is any', async (t) => {
  const choose = (start: number, ...unfit: string[]) =>
    choosePod(SERVICE, '10.0.0.1', start, ({ address }) => !unfit.includes(address));
  t.strictSame([choose(0), choose(0.99)], [pod(2), pod(3)]);
  t.strictSame(choose(0.99, '10.0.0.3'), pod(2));
  t.strictSame(choose(0.99, '10.0.0.2', '10.0.0.3'), pod(3));
  t.equal(
    choosePod({ ...SERVICE, pods: [pod(1)] }, '10.0.0.1', 0, () => true),
    undefined,
  );
});

t.test('a ClusterIP is not admitted, and one that a CIDR admits is dialled as it is', async (t) => {
  const rules = { ...NO_ADMISSION_RULES, byListing: true, services: [SERVICE] };
  t.strictSame(createAdmission(rules).services, [SERVICE]);
  t.equal(createAdmission(rules).admits(SERVICE.address), false);
  t.strictSame(createAdmission({ ...rules, cidrs: [parseCidr('10.96.0.0/12') as Cidr] }).services, []);
});

t.test('a Service on a port that passes no fence is named', async (t) => {
  const other = { ...SERVICE, port: 8000 };
  t.strictSame(unfencedServicesNote([SERVICE, other], 7946, [8000]), []);
  matches(t, unfencedServicesNote([SERVICE, other], 7946, []), [
    /default\/join 10.96.0.5:8000 bypasses .* add 8000 to/,
  ]);
  matches(t, unfencedServicesNote([other, other], 7946, []), [/:8000 and 1 more bypasses/]);
});
