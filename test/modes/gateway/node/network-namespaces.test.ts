import { renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { hasOwnNamespace, watchNetworkNamespaces } from '../../../../src/modes/gateway/node/network-namespaces.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { requireLinux } from '../../../platform.ts';

t.test('finds the namespace of a pod by its addresses', async (t) => {
  const directory = t.testdir({ a: '10.0.0.1 fd00::1', b: '' });
  const clock = createFakeClock();
  /** What each namespace holds, by its file's name. */
  const addresses: Record<string, string[] | undefined> = { a: ['10.0.0.1', 'fd00::1'], b: [] };
  const problems: (string | undefined)[] = [];
  let changes = 0;
  const namespaces = watchNetworkNamespaces({
    directory,
    clock,
    addressesIn(file) {
      const found = addresses[file.slice(directory.length + 1)];
      if (found === undefined) throw new Error('setns: EINVAL');
      return found;
    },
    onChange: () => changes++,
    onProblem: (why) => problems.push(why),
  });
  t.equal(namespaces.find(['10.0.0.1']), undefined, 'nothing is read before the start');
  namespaces.start();
  t.teardown(() => namespaces.stop());
  t.equal(namespaces.find(['10.0.0.9', 'fd00::1']), join(directory, 'a'));
  t.equal(namespaces.find([]), undefined);

  await t.test('a new one gets its address a moment later', async (t) => {
    changes = 0;
    addresses['b'] = ['10.0.0.2'];
    await clock.pass(25);
    t.equal(namespaces.find(['10.0.0.2']), join(directory, 'b'));
    t.equal(changes, 1);
  });
  await t.test('a file that stands for no namespace yet', async (t) => {
    writeFileSync(join(directory, 'c'), '');
    await clock.pass(5_000);
    t.equal(namespaces.find(['10.0.0.3']), undefined);
    addresses['c'] = ['10.0.0.3'];
    await clock.pass(20);
    t.equal(namespaces.find(['10.0.0.3']), join(directory, 'c'));
  });
  await t.test('an address that went to a later pod, while the old namespace is still there', async (t) => {
    writeFileSync(join(directory, 'd'), '');
    addresses['d'] = ['10.0.0.1'];
    await clock.pass(5_000);
    t.equal(namespaces.find(['10.0.0.1']), join(directory, 'd'));
    t.ok(namespaces.has(join(directory, 'd')));
    rmSync(join(directory, 'd'));
    await clock.pass(5_000);
    t.notOk(namespaces.has(join(directory, 'd')));
    t.equal(namespaces.find(['10.0.0.1']), join(directory, 'a'), 'and back once it is gone');
  });
  await t.test('the directory is away', async (t) => {
    renameSync(directory, `${directory}-away`);
    await clock.pass(5_000);
    matches(t, problems, [/cannot be read, so no pod on this node can be fenced/]);
    t.equal(namespaces.find(['10.0.0.1']), join(directory, 'a'), 'what was found stays');
    renameSync(`${directory}-away`, directory);
    await clock.pass(5_000);
    t.strictSame(problems.slice(1), [undefined]);
    t.equal(namespaces.find(['10.0.0.1']), join(directory, 'a'));
  });
});

t.test("knows the runtime's directory by its own namespace", { skip: requireLinux() }, async (t) => {
  const directory = t.testdir({ other: '' });
  t.equal(hasOwnNamespace(join(directory, 'missing')), false);
  t.equal(hasOwnNamespace(directory), false);
  symlinkSync('/proc/self/ns/net', join(directory, 'own'));
  t.equal(hasOwnNamespace(directory), true);
});
