/** Plays a service mesh in a pod: rules that redirect TCP, and a proxy that passes it on. */
import type { Host } from '../lab/lab.ts';

const PROXY_UID = 1337;
const PROXY = `
  const net = require('node:net');
  const relay = (port, host) => new Promise((listening) => net.createServer({ allowHalfOpen: true }, (client) => {
    const server = net.connect({ host, port: 7946, allowHalfOpen: true });
    for (const [from, to] of [[client, server], [server, client]]) from.on('error', () => to.destroy()).pipe(to);
  }).listen(port, listening));
  Promise.all([relay(15001, process.env.PEER), relay(15006, '127.0.0.1')]).then(() => console.log('up'));`;

/** The proxy takes all outbound connections to `peer`. */
export async function startProxy(host: Host, peer: Host): Promise<void> {
  await host.spawn(process.execPath, ['-e', PROXY], { uid: PROXY_UID, env: { PEER: peer.ipv4 } }).waitFor(/^up$/);
}

export const SPARING_GOSSIP = 'tcp dport != { 7946, 9746 }';

/** `inbound` and `outbound` are further conditions in nft's words. The route and its rule are those that Istio's ambient mode adds. */
export function joinMesh(host: Host, { inbound = '', outbound = '' } = {}): void {
  host.exec('ip', 'route replace local default dev lo table 100'.split(' '));
  host.exec('ip', 'rule add fwmark 0x111/0xfff pref 32764 lookup 100'.split(' '));
  host.exec('nft', [
    `table inet mesh {
      chain ISTIO_INBOUND { type nat hook prerouting priority -100; meta l4proto tcp ${inbound} redirect to 15006; }
      chain ISTIO_OUTPUT {
        type nat hook output priority -100; oif != lo meta skuid != ${PROXY_UID} meta l4proto tcp ${outbound} redirect to 15001;
      }
    }`,
  ]);
}

export function leaveMesh(host: Host): void {
  host.exec('nft', ['delete table inet mesh']);
  host.exec('ip', 'rule del pref 32764'.split(' '));
  host.exec('ip', 'route del local default dev lo table 100'.split(' '));
}
