import t from 'tap';
import { appAddressesFor, appPortOf, createOwnAddresses } from '../../../src/control/fence/own-addresses.ts';
import type { Network } from '../../../src/proxy/network.ts';
import { configOf } from './config-kit.ts';

const INTERFACES = {
  lo: [{ address: '127.0.0.1', family: 'IPv4', internal: true }],
  eth0: [
    { address: '10.0.0.1', family: 'IPv4', internal: false },
    { address: 'fd00::1', family: 'IPv6', internal: false, scopeid: 0 },
    { address: 'fe80::1', family: 'IPv6', internal: false, scopeid: 2 },
  ],
};
const NETWORK = { inside: () => INTERFACES } as unknown as Network;
const ADDRESSES = ['10.0.0.1', 'fd00::1', '10.0.0.2'];
const now = () => 1;

const listenMode = (listen: string, address = '127.0.0.1:7000') =>
  configOf({ transparent: undefined, listen, app: { address } }).mode;

t.test('a listen fence owns the address that it listens on, or every local address for a wildcard', async (t) => {
  const owned = (listen: string) => ADDRESSES.filter(createOwnAddresses(listenMode(listen), NETWORK, now).has);
  t.strictSame(owned('0.0.0.0:7946'), ['10.0.0.1', 'fd00::1']);
  t.strictSame(owned('10.0.0.1:7946'), ['10.0.0.1']);
});

t.test("a local app's port counts at every local address, and a remote app's only at its own", async (t) => {
  const reaching = (app: string, port: number) =>
    ADDRESSES.filter((address) => appPortOf(listenMode('0.0.0.0:7946', app), NETWORK, now)?.(address, port));
  t.strictSame(reaching('10.0.0.1:7000', 7000), ['10.0.0.1', 'fd00::1']);
  t.strictSame(reaching('10.0.0.2:7000', 7000), ['10.0.0.2']);
  t.strictSame(reaching('10.0.0.1:7000', 7946), []);
  t.equal(appPortOf(configOf().mode, NETWORK, now), undefined, 'a transparent fence cannot be bypassed this way');
});

t.test("the app is dialled in the peer's IP family, and not at a loopback or link-local address", async (t) => {
  t.strictSame(appAddressesFor('10.0.0.2', NETWORK), ['10.0.0.1']);
  t.strictSame(appAddressesFor('fd00::2', NETWORK), ['fd00::1']);
});
