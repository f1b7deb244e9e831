/** The judge of the scenes passes a protected cluster, and reports a merge in an unprotected one. */
import t from 'tap';
import { matches } from '../../matches.ts';
import { playScene } from '../play.ts';
import { readScene } from '../scene.ts';

t.test('no member is lost when a node joins with a late gateway, and no foreign member gets in', async (t) => {
  const scene = readScene('cluster 3 all, join-node agents 1 30, recycle logs 1 knocking');
  t.strictSame((await playScene(scene, '1')).faults, []);
});

t.test('without gateways a recycled address merges two rings, and the judge says so', async (t) => {
  const { faults, played } = await playScene(
    readScene('cluster 2 none, uninstall then recycle logs 1 knocking; roll logs'),
    '1',
  );
  matches(t, faults.join('\n'), /^logs: FOREIGN: logs-0 listed heir-of-logs-\d+ at the end of the round/m);
  matches(t, faults.join('\n'), /^logs: FOREIGN: logs-0 listed heir-of-logs-\d+ from /m);
  matches(t, faults.join('\n'), /^logs: FOREIGN: the foreign member heir-of-logs-\d+ learned of logs-0 at /m);
  matches(t, faults.join('\n'), /^logs: VERDICT: it is \w+, and the members' tables say Merged/m);
  t.equal(played.length, 1, 'the first round with a fault ends the scene');
});
