import t from 'tap';
import { otherPortsText, type RefusedPort, refusedPortsNote } from '../../../src/core/gossip/other-ports.ts';
import { matches } from '../../matches.ts';

t.test('the note about refused ports gives the first port, its cause and the fix', async (t) => {
  const cases: readonly (readonly [RefusedPort, RegExp])[] = [
    [{ port: 8302, cause: 'other_ring', otherRing: 'wan' }, /uses port 8302 for the ring wan\. .* another port\.$/],
    [{ port: 17_946, cause: 'proxy_port' }, /uses port 17946 as its transparent\.proxyPort\. .* another port\.$/],
    [{ port: 9095, cause: 'app_port' }, /declares port 9095 for something other than gossip\. .* another port\.$/],
    [{ port: 443, cause: 'well_known' }, /port 443 is a well-known port, .* another port\.$/],
    [{ port: 8000, cause: 'limit' }, /at most 16 ports besides its own\. .* fewer different gossip ports\.$/],
  ];
  for (const [refused, expected] of cases) matches(t, refusedPortsNote([refused]), [expected]);
  matches(t, refusedPortsNote(cases.map(([refused]) => refused)), [/gossip on port 8302 and 4 more, /]);
  t.strictSame(refusedPortsNote([]), []);
});

t.test('a member that gossip has not named is identified by its address', async (t) => {
  const text = otherPortsText([{ name: undefined, address: '10.0.0.1', port: 7947 }], []);
  matches(t, text, /^the app's connections to 10\.0\.0\.1:7947 bypass the fence\./);
});
