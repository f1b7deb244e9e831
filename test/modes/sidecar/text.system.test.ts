/** Manifests as people and tools write them: injection changes nothing else, and its removal gives every byte back. */
import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import fc from 'fast-check';
import t from 'tap';
import { stringify } from 'yaml';
import { injectPod } from '../../../src/modes/sidecar/inject.ts';
import { DOCUMENT_MAX_CHARACTERS, DOCUMENTS_MAX } from '../../../src/modes/sidecar/manifests/documents.ts';
import { WORKLOADS_MAX } from '../../../src/modes/sidecar/manifests/workloads.ts';
import { containing, matches, throws } from '../../matches.ts';
import { PROPERTY } from '../../property.ts';
import { APP, type Json, KINDS, LABELS, member, OPTIONS, objectsOf, podOf, rewrite, workload } from './pods.ts';

const settings = { cluster: 'ring', 'admit-dns': 'ring' };

function checkRoundTrip(input: string, plainContainer = false): string {
  const options = { ...OPTIONS, settings, plainContainer, all: true };
  const { text } = rewrite(input, options);
  const expected = objectsOf(input).map((object) => {
    const result: Json = injectPod(podOf(object), options, { settings, members: 'all' });
    return KINDS.includes(object.kind) ? result.pod : podOf(object);
  });
  deepStrictEqual(objectsOf(text).map(podOf), expected);
  strictEqual(rewrite(text, options).text, text, 'twice is once');
  strictEqual(rewrite(text, { uninject: true }).text, input);
  const other = { image: 'other:2', plainContainer: !plainContainer };
  strictEqual(rewrite(text, other).text, rewrite(input, { ...options, ...other }).text);
  return text;
}

const maybe = (...values: unknown[]) => fc.constantFrom(undefined, null, ...values);
const shuffled = (fields: Record<string, fc.Arbitrary<unknown>>) =>
  fc
    .record(fields)
    .chain((record) => fc.shuffledSubarray(Object.entries(record), { minLength: Object.keys(record).length }))
    .map(Object.fromEntries);
const templates = shuffled({
  metadata: fc.oneof(
    maybe({}),
    shuffled({ labels: maybe(LABELS), annotations: maybe({}, LABELS, { a: 'x\n---\n\n' }, { a: null }) }),
  ),
  spec: shuffled({
    containers: fc.constantFrom([APP], [APP, { name: 'b', args: ['# one\ntwo\n'] }]),
    initContainers: maybe([], [APP], [{ name: 'c', restartPolicy: 'Always' }]),
    volumes: maybe([], [{ name: 'data', emptyDir: {} }]),
  }),
});
const documents = fc
  .array(fc.tuple(templates, fc.constantFrom(...KINDS, 'Rollout')), { minLength: 1, maxLength: 2 })
  .map((pairs) => pairs.map(([template, kind]) => workload(template, kind)))
  .map((items) => (items.length === 1 ? items[0] : { apiVersion: 'v1', items, kind: 'List' }));
const yamlStyles = fc.record({
  indent: fc.constantFrom(2, 3, 4),
  indentSeq: fc.boolean(),
  nullStr: fc.constantFrom('', '~', 'null'),
  aliasDuplicateObjects: fc.boolean(),
  defaultStringType: fc.constantFrom('PLAIN', 'QUOTE_DOUBLE'),
});
const texts = fc.oneof(
  fc.tuple(documents, fc.constantFrom('', '    ', '\t')).map(([value, indent]) => JSON.stringify(value, null, indent)),
  fc
    .tuple(documents, fc.constantFrom(0, 60))
    .map(([value, lineWidth]) => stringify(value, { collectionStyle: 'flow', lineWidth })),
  fc.tuple(documents, yamlStyles).map(([value, style]) => stringify(value, style)),
  fc
    .tuple(documents, yamlStyles, fc.array(fc.constantFrom('', ' # note', '  ', '\n', '\n# note'), { minLength: 1 }))
    .map(([value, style, ends]) => {
      const lines = stringify(value, {
        ...style,
        blockQuote: false,
        doubleQuotedAsJSON: true,
        defaultStringType: 'QUOTE_DOUBLE',
      }).split('\n');
      return `# head\n---\n---\n${lines.map((line, i) => line + ends[i % ends.length]).join('\n')}`;
    }),
);

t.test('every kind in every notation', async () => {
  const property = fc.property(texts, fc.constantFrom('\n', '\r\n'), fc.boolean(), (text, lineEnd, plain) => {
    const output = checkRoundTrip(text.replaceAll('\n', lineEnd), plain);
    if (lineEnd === '\r\n') ok(!/[^\r]\n/.test(output));
    if (/^\{\s*"/.test(text)) JSON.parse(output);
  });
  fc.assert(property, PROPERTY);
});

const POD = 'apiVersion: v1\nkind: Pod\nmetadata:\n  name: one\n';
const SPEC = `${POD}spec:\n  containers:\n  - name: app\n`;

t.test('forms that no library writes', async (t) => {
  for (const input of [
    `${SPEC}  initContainers:\n    []\n  volumes: [ ] # none\n...\n`,
    `${SPEC}  volumes: [\n    ]\n  initContainers: [{name: a},]`,
    `${SPEC}  volumes:\n  -\n    name: a\n    \n      # deep\n  initContainers:\n    \n  # - name: b\n`,
    `${SPEC}    args:\n    - >-\n      text\n    \n\n  # after\n`,
    `${SPEC}  volumes: []\n  volumes:\n  - name: last\n`,
    `%YAML 1.1\n--- # one\n${SPEC}`,
    SPEC.replace(/^(?=.)/gm, '    '),
    `x: &base\n  containers: [{name: app}]\n  volumes:\n  - {name: a, mode: 0644, b: on, c: 'on'}\n${POD}spec:\n  <<: *base # shared\n`,
    `x: &a {containers: [{name: app}]}\nz: &b {volumes: []}\n${POD}spec:\n  <<: [*a, *b]\n`,
    `${POD}spec: &spec\n  containers: [{name: app}]\nx:\n  <<: *spec\n`,
  ]) {
    t.doesNotThrow(() => checkRoundTrip(input), JSON.stringify(input.slice(-50)));
  }
});

t.test("block style only gains lines, in the file's own indentation", async (t) => {
  const input = `${SPEC}    tty: on   # 1.1\n  volumes:\n  - name: 'a'\n    secret: {defaultMode: 0644}\n`;
  const output = checkRoundTrip(input);
  matches(t, output, containing(`${input.slice(POD.length)}  - name: ringfence-config\n`));
  matches(t, output, containing('\n  initContainers:\n  - name: ringfence-rules\n'));
  matches(t, rewrite(`${SPEC}  hostNetwork: yes\n`, { all: true }).outcomes, [{ why: /hostNetwork/ }]);
});

t.test('JSON objects in a row stay so, with their Roles', async (t) => {
  const input = `${JSON.stringify({ kind: 'ConfigMap', data: { a: '}"{\\' } })}\n${JSON.stringify(workload())}`;
  const { text } = rewrite(input);
  t.strictSame(
    text.split('\n').map((line) => JSON.parse(line).kind),
    ['ConfigMap', 'Deployment', 'Role', 'RoleBinding'],
  );
  t.equal(rewrite(text, { uninject: true }).text, input);
});

t.test('the sidecar is removed after another tool has sorted the keys and dropped the comments', async (t) => {
  const original = workload(member({ 'z/z': 'z' }, { initContainers: [], volumes: null }));
  const items = objectsOf(rewrite([original]).text);
  for (const collectionStyle of ['any', 'flow'] as const) {
    const text = stringify({ kind: 'List', items }, { sortMapEntries: true, indentSeq: false, collectionStyle });
    t.equal(rewrite(text).text, text);
    t.strictSame(objectsOf(rewrite(text, { uninject: true }).text), [original]);
  }
});

t.test('bad input is refused with its place and cause', async (t) => {
  const laughs = Array.from({ length: 9 }, (_, i) => `a${i + 1}: &a${i + 1} [${`*a${i},`.repeat(9)}]`).join('\n');
  const cases: [string, RegExp][] = [
    [`${POD}---\na:\n\tb: 1\n`, /^in.yaml:7: not valid YAML or JSON: Tabs/],
    [`${POD}  namespace: {{ .Release.Namespace }}\n`, /^in.yaml:5: .*render it first/],
    ['{"kind": "Pod", "spec": {', /not valid YAML or JSON/],
    [POD.replaceAll('\n', '\r'), /has CR line endings/],
    [POD.replace(' ', '\u00a0'), /non-breaking space/],
    ['replicas: 3\n', /no document has a kind/],
    ['&list {kind: List, items: [*list]}', /refers to itself/],
    [`a0: &a0 x\n${laughs}`, /alias count/],
    [`[${'&a x, *a, '.repeat(1_001)}]`, /more than 1000 aliases/],
    ['['.repeat(20_000), /not valid YAML/],
    ['---\n'.repeat(DOCUMENTS_MAX + 1), /more than 20000 documents/],
    ['#'.repeat(DOCUMENT_MAX_CHARACTERS), /split the List/],
    [`kind: PodList\nitems: [${'{},'.repeat(WORKLOADS_MAX + 1)}]`, /more than 2000 workloads/],
  ];
  for (const [text, message] of cases)
    throws(t, () => rewrite(text), { name: 'ManifestError', message }, message.source);
});
