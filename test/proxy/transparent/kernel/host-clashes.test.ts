import t from 'tap';
import type { IpRule } from '../../../../src/proxy/transparent/kernel/host-checks.ts';
import {
  findMarkClash,
  findRoutingClash,
  findVpnClash,
  preferenceToTake,
  withoutComments,
} from '../../../../src/proxy/transparent/kernel/host-clashes.ts';
import { matches } from '../../../matches.ts';

const LOCAL: IpRule = { priority: 0, table: '255' };
const MAIN: IpRule = { priority: 32_766, table: '254' };
const own = (priority: number): IpRule => ({ priority, fwmark: '0x70', table: '7946' });
const CILIUM: readonly IpRule[] = [
  { priority: 9, fwmark: '0x200', fwmask: '0xf00', table: '2004' },
  { ...LOCAL, priority: 100 },
];
const TAILSCALE: readonly IpRule[] = [
  { priority: 5_210, fwmark: '0x80000', fwmask: '0xff0000', table: '254' },
  { priority: 5_270, table: '52' },
];
const WG_QUICK: IpRule = { priority: 32_764, not: null, fwmark: '0xca6c', table: '51820' };

t.test('our routing rule comes just before the first that could take its packets', async (t) => {
  t.equal(preferenceToTake([LOCAL, MAIN]), 32_765);
  t.equal(preferenceToTake([...CILIUM, MAIN]), 32_765);
  t.equal(preferenceToTake([LOCAL, ...TAILSCALE, MAIN]), 5_269);
  t.equal(preferenceToTake([LOCAL, WG_QUICK, own(32_765), MAIN]), 32_763, 'it has been overtaken');
  t.equal(preferenceToTake([LOCAL, own(50), WG_QUICK, MAIN]), undefined, 'it is ahead');
});

t.test('routing of others', async (t) => {
  const clash = (...rules: IpRule[]) => findRoutingClash('-4', [...rules, MAIN], []);
  t.equal(
    clash(...CILIUM, ...TAILSCALE, own(5_269), WG_QUICK, { priority: 100, fwmark: '0x1', table: '100' }),
    undefined,
  );
  matches(t, clash({ priority: 7, fwmark: '0x70', table: '5' }), /matches fwmark 0x70, .*`ip -4 rule`, preference 7/);
  matches(t, clash({ priority: 7, fwmark: '0x4', fwmask: '0x4', table: '5' }), /0x4\/0x4, .* mark 0x74/);
  matches(t, clash({ priority: 7, fwmark: '0', fwmask: '0xff', table: '5' }), /matches fwmark 0\/0xff/);
  matches(t, clash({ priority: 7, table: '7946' }), /looks up table 7946/);
  matches(t, clash(LOCAL, { priority: 0, table: '5' }), /has the highest priority/);
  matches(
    t,
    findRoutingClash('-6', [MAIN], [{ dst: 'default', dev: 'eth0' }]),
    /table 7946 contains another program's routes/,
  );
});

t.test('firewall rules of others', async (t) => {
  const nft = (table: string, ...rules: string[]) =>
    findMarkClash([withoutComments(`table ${table} {\n\tchain c {\n\t\t${rules.join('\n\t\t')}\n\t}\n}\n`)]);
  const hook = 'type filter hook postrouting priority mangle; policy accept;';
  matches(t, nft('ip x', 'meta mark set 0x00000073'), /mark 0x73 \(table ip x, chain c: `meta mark set 0x00000073`\)/);
  matches(t, nft('ip x', hook, 'ct mark set meta mark'), /overwrites the marks of all connections/);
  t.equal(nft('inet ringfence', 'meta mark set 0x00000070'), undefined, 'our own');
  t.equal(nft('ip x', 'meta mark set 0x00007000', 'accept comment "mark 0x70"'), undefined);
  t.equal(nft('ip x', 'ct mark set meta mark'), undefined, 'the jump to this chain may have a condition');
  t.equal(nft('ip x', hook, 'meta l4proto udp meta mark 0x0000ca6c ct mark set meta mark'), undefined, 'wg-quick');
  const legacy = (rule: string) => findMarkClash([`*mangle\n${rule}\nCOMMIT\n`]);
  matches(t, legacy('-A OUTPUT -j MARK --set-xmark 0x70/0xffffffff'), /mark 0x70 \(legacy table mangle: `-A OUTPUT /);
  matches(t, legacy('-A POSTROUTING -j CONNMARK --save-mark --nfmask 0xffffffff --ctmask 0xffffffff'), /overwrites/);
  t.equal(legacy('-A KUBE-MARK-MASQ -j MARK --set-xmark 0x4000/0x4000'), undefined);
});

t.test("a VPN's rule against spoofing clashes where the ring uses that VPN", async (t) => {
  for (const [rule, name] of [
    ['iifname != "tailscale0" ip saddr 100.64.0.0/10 counter packets 0 bytes 0 drop', 'tailscale0'],
    ['ip saddr 100.64.0.0/10 iifname != "tailscale0*" drop', 'tailscale0'],
    ['-A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP', 'tailscale0'],
    ['iifname != "wg0" ip daddr 10.9.0.1 fib saddr type != local drop', 'wg0'],
    ['-A PREROUTING -d 10.9.0.1/32 ! -i wg0 -m addrtype ! --src-type LOCAL -j DROP', 'wg0'],
  ] as const) {
    matches(
      t,
      findVpnClash([`\t${rule}\n`], (one) => one === name),
      RegExp(`^gossip over ${name} cannot be fenced`),
    );
    t.equal(
      findVpnClash([rule], (one) => one === 'eth0'),
      undefined,
    );
  }
  t.equal(
    findVpnClash(['iifname != "eth1" tcp dport 8301 drop'], () => true),
    undefined,
  );
});
