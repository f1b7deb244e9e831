/** Members' pages, and what is not one. */
import t from 'tap';
import {
  readAlertmanagerLabel,
  readAlertmanagerMembers,
  readDskitLabel,
  readDskitMembers,
} from '../../../src/commands/check/pages.ts';

t.test('addresses of both families have one spelling', async (t) => {
  const member = { name: 'a', address: 'fd00::1', port: 7946 };
  t.strictSame(readDskitMembers('{"SortedMembers":[{"Name":"a","Addr":"FD00:0::1","Port":7946}]}'), {
    members: [member],
  });
  t.strictSame(readAlertmanagerMembers('{"cluster":{"peers":[{"name":"a","address":"[fd00::1]:7946"}]}}'), {
    members: [member],
  });
  t.equal(readAlertmanagerMembers('{"cluster":{"status":"disabled","peers":[]}}'), 'off');
});

t.test('a label keeps its spelling, and only the top-level section counts', async (t) => {
  for (const [written, label] of [
    ['007', '007'],
    ['"a: b"', 'a: b'],
    ['""', ''],
    ['no', 'no'],
  ])
    t.strictSame(readDskitLabel(`memberlist:\n  cluster_label: ${written}\nx: [`), { label, isVerified: true });
  t.equal(readDskitLabel('ring:\n  memberlist:\n    cluster_label: a\n'), undefined);
});

t.test("Alertmanager's label is its last flag, and unknown behind a script or a variable", async (t) => {
  const labelOf = (...args: string[]) =>
    readAlertmanagerLabel(JSON.stringify({ spec: { containers: [{ args }] } }))?.label;
  t.equal(labelOf('--cluster.label=a', '--cluster.label', 'b'), 'b');
  t.equal(labelOf('--cluster.peer=x'), '');
  t.equal(labelOf('sh', '-c', 'exec alertmanager --cluster.label=a'), undefined);
  t.equal(labelOf('--cluster.label=$(LABEL)'), undefined);
});

t.test('other texts are no page', async (t) => {
  const texts = [
    '',
    'null',
    '[]',
    '<html>',
    '{"SortedMembers":7}',
    'memberlist:\n  a: [',
    'memberlist:\n',
    '['.repeat(100_000),
  ];
  for (const read of [readDskitMembers, readAlertmanagerMembers, readDskitLabel, readAlertmanagerLabel])
    t.strictSame(
      texts.filter((text) => read(text) !== undefined),
      [],
      read.name,
    );
});
