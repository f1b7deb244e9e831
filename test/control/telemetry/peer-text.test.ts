import t from 'tap';
import { peerTextOf } from '../../../src/control/telemetry/peer-text.ts';
import { matches } from '../../matches.ts';
import { configOf } from '../fence/config-kit.ts';

t.test('the log names the sources that lack an unlisted peer', async (t) => {
  const peer = { address: '10.0.0.9' };
  const pods = { namespaces: ['default'], selector: ['app=tempo'] };
  for (const [admit, expected] of [
    [{ pods }, /^10.0.0.9 is not a pod/],
    [{ pods, dns: ['ring.test'] }, /^10.0.0.9 is not in DNS, and is not a pod/],
  ] as const) {
    const textOf = peerTextOf(configOf({ admit }).sources);
    matches(t, [textOf({ peer, unlisted: true }), textOf({ peer })], [expected, undefined]);
  }
});
