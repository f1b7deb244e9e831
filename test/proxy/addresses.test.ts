import type { networkInterfaces } from 'node:os';
import t from 'tap';
import { createLocalAddresses, endpointOf } from '../../src/proxy/addresses.ts';

t.test('local addresses', async (t) => {
  const at = { netmask: '', mac: '', cidr: null };
  let now = 0;
  let reads = 0;
  let lists: ReturnType<typeof networkInterfaces> = {
    lo: [{ ...at, address: '127.0.0.1', family: 'IPv4', internal: true }],
    eth0: [
      { ...at, address: '10.0.0.1', family: 'IPv4', internal: false },
      { ...at, address: 'fd00::1', family: 'IPv6', internal: false, scopeid: 0 },
      { ...at, address: 'fe80::1', family: 'IPv6', internal: false, scopeid: 2 },
    ],
  };
  const local = createLocalAddresses(
    () => now,
    () => {
      reads++;
      return lists;
    },
  );
  t.ok(local.has('10.0.0.1'));
  t.ok(local.has('fd00::1'));
  t.ok(local.has('127.0.0.53'), 'all of 127/8');
  t.notOk(local.has('10.0.0.2'));
  t.notOk(local.several('IPv4'));
  t.notOk(local.several('IPv6'), 'a link-local address does not count');
  t.equal(reads, 1, 'read once a second');
  lists = { eth0: [{ ...at, address: '10.0.0.2', family: 'IPv4', internal: false }], ...{} };
  now = 1_000;
  t.ok(local.has('10.0.0.2'), 'a new address is seen');
  t.notOk(local.has('10.0.0.1'), 'an old one is forgotten');

  for (; now < 60_000; now += 1_000) local.revision();
  reads = 0;
  for (; now < 120_000; now += 1_000) local.revision();
  t.equal(reads, 4, 'addresses that have long been the same are read seldom');
  lists['eth1'] = [{ ...at, address: '10.0.0.3', family: 'IPv4', internal: false }];
  t.notOk(local.inbound('10.0.0.3', '10.0.0.9'), 'a frame from a new one is ours at once all the same');
});

t.test('which way a frame goes, whatever changed since the interfaces were read', async (t) => {
  const entry = { address: '10.0.0.1', family: 'IPv4', internal: false, netmask: '', mac: '', cidr: null } as const;
  let now = 0;
  let reads = 0;
  let read = (): ReturnType<typeof networkInterfaces> => ({ eth0: [entry] });
  const local = createLocalAddresses(
    () => now,
    () => {
      reads++;
      return read();
    },
  );
  t.ok(local.inbound('10.0.0.9', '10.0.0.1'));
  t.notOk(local.inbound('10.0.0.1', '10.0.0.9'));
  t.equal(reads, 1);
  read = () => ({ eth0: [entry, { ...entry, address: '10.0.0.2' }] });
  now = 20;
  t.ok(local.inbound('10.0.0.9', '10.0.0.2'), 'a new address is ours at once');
  t.equal(reads, 2);
  read = () => ({ eth0: [entry, { ...entry, address: '10.0.0.3' }] });
  now = 40;
  t.notOk(local.inbound('10.0.0.3', '10.0.0.9'), 'as a source too');
  for (let i = 0; i < 10; i++)
    t.ok(local.inbound('10.0.0.8', '10.0.0.9'), 'two outsiders: only the network sends that');
  t.equal(reads, 3, 'which does not make it read for every frame');
  read = () => ({ eth0: [{ ...entry, address: '10.0.0.3' }] });
  now = 60;
  t.notOk(local.inbound('10.0.0.3', '10.0.0.1'), 'an address that moved away is a peer at once');
  read = () => {
    throw new Error('EMFILE');
  };
  now = 5_000;
  t.ok(local.has('10.0.0.3'), 'what was known counts while nothing can be read');
});

t.test('addresses as sockets give them', async (t) => {
  t.equal(endpointOf('::ffff:10.0.0.1', 0).address, '10.0.0.1');
  t.equal(endpointOf('fe80::1%eth0', 0).address, 'fe80::1');
  t.equal(endpointOf('fd00::1', 0).address, 'fd00::1');
  t.equal(endpointOf('10.0.0.1', 0).address, '10.0.0.1');
});
