/** The ring's tag in real handshakes, as the engine's sockets read it. */
import t from 'tap';
import { ringTagOf } from '../../src/core/protocol/ring-tag.ts';
import { openPodNetwork } from '../../src/proxy/transparent/pod-network.ts';
import { inNamespace } from '../../src/proxy/transparent/syscalls.ts';
import { RawIo } from '../../src/proxy/transparent/tcp/raw-socket.ts';
import type { Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { dialRaw, turnedLoop } from '../proxy/transparent/tcp/raw-kit.ts';
import { introduce, openLab, startAnswering, talks } from './hold-kit.ts';
import { config, FAMILIES, LABEL, type Member, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

t.test('a fenced member announces the tag to its members, and to nobody else', { skip }, async (t) => {
  const lab = openLab(t);
  const started = await Promise.all(['ours', 'peer', 'outsider'].map((name) => startAnswering(lab.addHost(name))));
  const [ours, peer, outsider] = started as [Member, Member, Member];
  await ours.host.fence(config('accept'), { until: 'ready' });
  await introduce(ours, peer);
  const { calls, loop, close } = await turnedLoop();
  t.teardown(close);
  const windowOf = async (from: Host, address: string) => {
    const network = openPodNetwork(calls, `/run/netns/${from.namespace}`);
    const socket = dialRaw(new RawIo(loop, inNamespace(calls, network.namespace)), { address, port: 7946 });
    await until('the handshake', () => !socket.connecting);
    const window = socket.firstWindow();
    socket.destroy();
    network.close();
    return window;
  };
  const tag = ringTagOf(LABEL);
  for (const family of FAMILIES) {
    t.equal(await windowOf(peer.host, ours.host[family]), tag, family);
    const others = [await windowOf(outsider.host, ours.host[family]), await windowOf(outsider.host, peer.host[family])];
    t.ok(
      others.every((window) => window !== undefined && window > 0 && window !== tag),
      `other windows: ${others}`,
    );
  }
  await talks(t, ours, peer);
});
