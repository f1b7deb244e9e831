/** What the kernel of a node says about a gateway and a pod, without asking Ringfence. */
import type { Cluster, NodeNumber, Pod } from '../kubernetes/rig/nodes/cluster.ts';

/** The hub, from which the stranger knocks. */
const STRANGER = '10.77.0.1';

export interface Usage {
  /** RssAnon. */
  readonly ownMiB: number;
  readonly descriptors: number;
  /** The network namespaces that it keeps open. */
  readonly namespaces: number;
  readonly threads: number;
}

export async function usageOf(cluster: Cluster, node: NodeNumber): Promise<Usage> {
  const script = `cd /proc/$(pgrep -o -f '^node .*ringfence[.]js gateway'); cat status
    echo "Descriptors: $(ls fd | wc -l)"; echo "Namespaces: $(stat -L -f -c %T fd/* 2>/dev/null | grep -c nsfs)"`;
  const text = await cluster.onNode(node, 'sh', '-ec', script);
  return {
    ownMiB: Math.round(numberAfter('RssAnon:', text) / 1_024),
    descriptors: numberAfter('Descriptors:', text),
    namespaces: numberAfter('Namespaces:', text),
    threads: numberAfter('Threads:', text),
  };
}

export interface Frames {
  /** Datagrams and connections that the stranger sent to the pod. */
  readonly foreign: number;
  /** Those that were handed to the app, those that the app sent, and the answers to the fence's own pings, which pass it too. */
  readonly own: number;
}

/** Adds counters to the pod's network namespace, in a table of their own. Resolves with a function that reads them. */
export async function countFrames(cluster: Cluster, { node, address }: Pod): Promise<() => Promise<Frames>> {
  const find = `for one in /run/netns/*; do nsenter --net=$one ip -br address | grep -q ' ${address}/' && echo $one; done; true`;
  const namespace = (await cluster.onNode(node, 'sh', '-c', find)).trim();
  const nft = (command: string) => cluster.onNode(node, 'nsenter', `--net=${namespace}`, 'nft', command);
  const frames = (match: string, name: string, end = 'dport') =>
    [`udp ${end} 7946`, 'tcp dport 7946 tcp flags syn / syn,ack']
      .map((frame) => `${match} ${frame} counter name ${name};`)
      .join(' ');
  const chain = (hook: string, rules: string) => `chain ${hook}_ { type filter hook ${hook} priority -400; ${rules} };`;
  const handedIn = `iif "lo" ip saddr != ${address} ip daddr ${address}`;
  const answers = `${handedIn} udp sport 7946 udp dport != 7946 counter name own;`;
  await nft(`table ip tally { counter foreign { }; counter own { };
    ${chain('prerouting', frames(`ip saddr ${STRANGER}`, 'foreign'))}
    ${chain('input', `${frames(handedIn, 'own')} ${answers}`)}
    ${chain('output', frames(`meta skuid 0 ip daddr != ${address}`, 'own', 'sport'))} }`);
  return async () => {
    const text = (await nft('list counters table ip tally')).replace(/\s+/g, ' ');
    return { foreign: numberAfter('foreign { packets', text), own: numberAfter('own { packets', text) };
  };
}

function numberAfter(words: string, text: string): number {
  const number = Number.parseInt(text.split(words)[1] ?? '', 10);
  if (Number.isNaN(number)) throw new Error(`no number follows "${words}" in:\n${text}`);
  return number;
}
