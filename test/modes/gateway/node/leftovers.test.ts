import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { removeLeftovers } from '../../../../src/modes/gateway/node/leftovers.ts';
import { settle } from '../../../base/process/fake-clock.ts';
import { recordingLog } from '../../../control/fence/mock-pod.ts';
import { podOf, tempoPod } from '../pods.ts';

/** Each pod's address is its name, and so is the file of its network namespace. */
const podNamed = (name: string, change: Partial<Pod> = {}): Pod => ({
  ...podOf(tempoPod()),
  name,
  addresses: [name],
  ...change,
});

t.test('leftover rules are removed from the running pods that have no fence, even if one removal fails', async (t) => {
  const pods = [
    ...['fails', 'left-over', 'clean', 'fenced', 'gone'].map((name) => podNamed(name)),
    podNamed('finished', { finished: true }),
    podNamed('on-the-host', { hostNetwork: true }),
  ];
  const cleaned: string[] = [];
  const removeRules = async (file: string): Promise<boolean> => {
    cleaned.push(file);
    if (file === 'fails') throw new Error('nft failed');
    return file === 'left-over';
  };
  const lines: string[] = [];
  const namespaces = { find: ([address]: readonly string[]) => (address === 'gone' ? undefined : address) };
  const pending = removeLeftovers({ pods, removeRules }, ['fenced'], { namespaces, log: recordingLog(lines) });
  t.equal(pending.has('clean'), true, 'no rules may be installed there yet');
  await settle();
  t.strictSame(cleaned, ['fails', 'left-over', 'clean']);
  t.strictSame(
    cleaned.filter((file) => pending.has(file)),
    [],
  );
  t.strictSame(lines, [
    'warn cannot remove the rules of default/fails: nft failed',
    'info removed the rules of default/left-over, which should no longer be fenced',
  ]);
});
