/** How a large List is split. large-list.system.test.ts injects into such Lists in more notations. */
import t from 'tap';
import { stringify } from 'yaml';
import { LARGE_CHARACTERS, splitList } from '../../../src/modes/sidecar/manifests/list-parts.ts';
import { member, objectsOf, rewrite, service, workload } from './pods.ts';

const ITEMS = Array.from({ length: 8 }, (_, i) => ({ name: i % 3 === 2 ? 'x'.repeat(LARGE_CHARACTERS / 2) : 'small' }));
const YAML = `apiVersion: v1\nitems:\n${ITEMS.map(({ name }) => `- name: ${name}\n`).join('')}kind: List\n`;

t.test('a large List is split between its items, and no byte is lost', async (t) => {
  for (const text of [YAML, JSON.stringify({ items: ITEMS, kind: 'List' }, null, 4)]) {
    const { head = '', tail = '', parts = [] } = splitList(text) ?? {};
    t.strictSame(
      parts.map(({ items }) => items),
      [3, 3, 2],
    );
    t.ok(head + parts.map((part) => part.text + part.gap).join('') + tail === text);
  }
});

t.test('a List stays whole if it is small, has an anchor, or has much text outside its items', async (t) => {
  t.equal(splitList('items:\n- name: a\n- name: b\n'), undefined);
  t.equal(splitList(YAML.replace('name: small', 'name: &first small')), undefined);
  t.equal(splitList(`${YAML}notes: ${'x'.repeat(5_000)}\n`), undefined);
});

t.test('a large List gets what its items get alone, and removal restores it', async (t) => {
  const notes = { apiVersion: 'v1', kind: 'ConfigMap', data: { notes: 'x'.repeat(LARGE_CHARACTERS) } };
  const items = [workload(member(), 'Deployment', { name: 'a' }), notes, service(), workload()];
  const text = stringify({ apiVersion: 'v1', items, kind: 'List' }, { aliasDuplicateObjects: false, indentSeq: false });
  const injected = rewrite(text).text;
  t.strictSame(objectsOf(injected), objectsOf(rewrite(items).text));
  t.ok(rewrite(injected, { uninject: true }).text === text);
});
