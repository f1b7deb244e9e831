import t from 'tap';
import { FORMER_NODE_KEPT_MS, FormerNodes } from '../../../../src/modes/leader/stage/former-nodes.ts';

const logsOn = (node: string) => ({ ring: 'logs', node });

t.test("a node is remembered for a limited time after a ring's last pod has left it", async (t) => {
  const former = new FormerNodes();
  const traces = { ring: 'traces', node: 'n1' };
  former.update([logsOn('n1'), logsOn('n2'), traces], 0);
  former.update([logsOn('n3'), traces], 5_000);
  t.strictSame([former.of('logs'), former.of('traces')], [['n1', 'n2'], []]);
  former.update([logsOn('n2'), logsOn('n3'), traces], 10_000);
  t.strictSame(former.all(), ['n1'], 'a pod has returned to the other');
  former.update([logsOn('n2'), logsOn('n3'), traces], 5_000 + FORMER_NODE_KEPT_MS);
  t.strictSame(former.all(), []);
});
