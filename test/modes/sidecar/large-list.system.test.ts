import { spawnSync } from 'node:child_process';
import t from 'tap';
import { stringify } from 'yaml';
import { LARGE_CHARACTERS, splitList } from '../../../src/modes/sidecar/manifests/list-parts.ts';
import { DIST } from '../../commands/cli/fence-process.ts';
import { APP, member, OPTIONS, objectsOf, rewrite, workload } from './pods.ts';

const annotations = { notes: `- ${'x'.repeat(LARGE_CHARACTERS / 2)} && more\n- {\n` };
const ITEMS = Array.from({ length: 8 }, (_, i) =>
  workload(member(), 'Deployment', { name: `app-${i}`, ...(i % 3 === 2 && { annotations }) }),
);
const LIST = { apiVersion: 'v1', items: ITEMS, kind: 'List' };
const AS_KUBECTL = { version: '1.1', aliasDuplicateObjects: false, indentSeq: false } as const;
const YAML = stringify(LIST, AS_KUBECTL);
const EXPECTED = objectsOf(rewrite(ITEMS).text);

for (const [form, text, sizes] of [
  ["kubectl's YAML", YAML, [3, 3, 2]],
  ["kubectl's JSON", `${JSON.stringify(LIST, null, 4)}\n`, [3, 3, 2]],
  [
    'CRLF and comments',
    YAML.replaceAll('\n- ', '\n\n# next\n- ').replace('\n\n# next', '').replaceAll('\n', '\r\n'),
    [3, 3, 2],
  ],
  [
    'indented items at the end',
    stringify({ kind: 'List', items: ITEMS }, { ...AS_KUBECTL, indentSeq: true }),
    [3, 3, 2],
  ],
  ['an anchor', YAML.replace('name: app-0', 'name: &first app-0'), undefined],
  ['JSON on one line', `${JSON.stringify(LIST)}\n`, undefined],
] as const) {
  t.test(`a large List with ${form} gets what its items get alone, and is restored`, async (t) => {
    t.strictSame(
      splitList(text)?.parts.map(({ items }) => items),
      sizes,
    );
    const injected = rewrite(text).text;
    t.strictSame(objectsOf(injected.replace(/^\{/gm, '---\n{')), EXPECTED);
    t.ok(rewrite(injected, { uninject: true }).text === text);
  });
}

t.test('a mistake in a later part is reported at its line of the file', async (t) => {
  const text = YAML.replace('name: app-7', 'name: app: 7');
  const line = text.split('\n').findIndex((one) => one.includes('app: 7')) + 1;
  t.throws(() => rewrite(text), RegExp(`^in.yaml:${line}: not valid YAML`));
});

t.test('a List needs far less memory than its whole syntax tree', async (t) => {
  const args = Array.from({ length: 1_000 }, () => 'a');
  const items = Array.from({ length: 100 }, (_, i) =>
    workload(member({}, { containers: [{ ...APP, args }] }), 'Deployment', { name: `app-${i}` }),
  );
  const command = ['--max-old-space-size=64', DIST, 'inject', '--image', OPTIONS.image, '-'];
  const input = stringify({ ...LIST, items }, AS_KUBECTL);
  const { status, stderr } = spawnSync(process.execPath, command, { input, maxBuffer: 4 * input.length });
  t.equal(status, 0, `${stderr}`.slice(0, 300));
});
