import t from 'tap';
import { PEER_PORTS_MAX } from '../../../../src/core/gossip/other-ports.ts';
import type { FenceConfig } from '../../../../src/inputs/config/resolve.ts';
import { RingPortTracker } from '../../../../src/modes/gateway/ports/ring-port-tracker.ts';
import {
  allocateRingPorts,
  listPorts,
  type PodWithPorts,
  type PortRequest,
} from '../../../../src/modes/gateway/ports/ring-ports.ts';
import { podOf, tempoPod } from '../pods.ts';

function member(port: number, namespace: string, running: boolean): PodWithPorts {
  return { pod: { namespace, running }, rings: [{ cluster: 'traces', port }] };
}

function request(parts: Partial<PortRequest>): PortRequest {
  const ports = { port: 7946, peerPorts: [], proxyPort: 17_946 };
  return { ring: 'traces', ...ports, listed: [], former: [], intercepted: [], ...parts };
}

t.test("the ports come only from the ring's own pods", async (t) => {
  const own = member(7946, 'default', true);
  const inTwoRings = { ...own, rings: [...(own.rings ?? []), { cluster: 'alerts', port: 9094 }] };
  const traces = [
    inTwoRings,
    member(7947, 'default', false),
    member(7948, 'zone-b', true),
    member(443, 'tenant', false),
  ];
  const podsByRing = new Map([
    ['traces', traces],
    ['alerts', [inTwoRings]],
  ]);
  t.strictSame(listPorts(podOf(tempoPod()), own.rings, podsByRing), {
    byRing: new Map([['traces', [7946, 7947, 7948]]]),
    appPorts: [9095, 3200],
  });
});

t.test('a port that clashes is refused, and the others are intercepted', async (t) => {
  const traces = request({ peerPorts: [7950], listed: [443, 7946, 7947, 7950, 8302, 9095, 17_947] });
  const wan = request({ ring: 'wan', port: 8302, proxyPort: 17_947, listed: [8302] });
  t.strictSame(allocateRingPorts([traces, wan], [9095]), [
    {
      intercepted: [7947],
      refused: [
        { port: 443, cause: 'well_known' },
        { port: 8302, cause: 'other_ring', otherRing: 'wan' },
        { port: 9095, cause: 'app_port' },
        { port: 17_947, cause: 'proxy_port' },
      ],
    },
    { intercepted: [], refused: [] },
  ]);
});

t.test('a listed port stays with the fence that intercepts it, and a former port gives way', async (t) => {
  const traces = request({ listed: [8000, 8001] });
  const wan = request({ ring: 'wan', port: 8302, listed: [8000], former: [8001], intercepted: [8000, 8001] });
  t.strictSame(allocateRingPorts([traces, wan], []), [
    { intercepted: [8001], refused: [{ port: 8000, cause: 'other_ring', otherRing: 'wan' }] },
    { intercepted: [8000], refused: [] },
  ]);
});

t.test('a port beyond the limit displaces no port that is in use', async (t) => {
  const intercepted = Array.from({ length: PEER_PORTS_MAX - 1 }, (_, i) => 8000 + i);
  const full = request({ peerPorts: [7950], listed: [7000, ...intercepted], intercepted });
  t.strictSame(allocateRingPorts([full], []), [{ intercepted, refused: [{ port: 7000, cause: 'limit' }] }]);
});

t.test('ports that are no longer listed', async (t) => {
  const config = { cluster: 'traces', mode: { port: 7946, peerPorts: [], proxyPort: 17_946 } };
  const tracker = new RingPortTracker([config as unknown as FenceConfig]);
  const list = (listed: readonly number[], used: readonly number[] = []): readonly number[] => {
    tracker.update({ byRing: new Map([['traces', listed]]), appPorts: [] }, (_, port) => used.includes(port));
    if (tracker.hasChanges()) tracker.recordInstalled(tracker.planned());
    return tracker.of(7946).intercepted;
  };
  t.strictSame(list([4317, 7946, 7947]), [4317, 7947]);
  t.strictSame(list([7946], [7947]), [7947], 'a port that no member used is released');
  t.strictSame(list([7946]), [7947], 'a port stays after the fence has forgotten its members');

  tracker.recordInstalled(new Map([[7946, [7945, 7947]]]));
  tracker.keepInstalled();
  t.strictSame(list([7946]), [7945, 7947], 'the ports of the previous gateway stay');
});
