// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the configuration has variables of that form

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { ConfigError, loadConfig, parseConfig } from '../../../src/inputs/config/load.ts';
import { summarizeConfig } from '../../../src/inputs/config/summary.ts';
import { containing, matches } from '../../matches.ts';

const ENV = {
  ...{
    RELEASE: 'tempo',
    NAMESPACE: 'traces',
    RINGFENCE_RING: 'ring.test.',
    PORT: '7000',
    NETS: '10.0.0.0/8, fd00::/8',
  },
  ...{
    EMPTY: '',
    QUOTED: '"tempo"',
    CRLF: 'tempo\r',
    COMMENTED: 'tempo # ours',
    POD: '$(NAMESPACE)',
    INNER: '${RELEASE}',
  },
};

const read = (text: string) => parseConfig(text, 'f', ENV);
const warnings = (text: string) => read(text).notes.flatMap((note) => (note.level === 'warn' ? [note.text] : []));

/** A file of one fence, with `line` as its fourth. */
function fence(line: string, cluster = 'blue'): string {
  const mode = line.startsWith('listen') ? 'app: { address: "127.0.0.1:7947" }' : 'transparent: {}';
  return `fences:\n  - name: a\n    cluster: ${cluster}\n    ${line}\n    ${line.startsWith('transparent') ? 'wire: none' : mode}\n`;
}

function refusal(text: string): string {
  try {
    read(text);
  } catch (error) {
    if (error instanceof ConfigError) return error.message;
    throw error;
  }
  return 'it was taken';
}

t.test('a label out of a template keeps its bytes, and a warning has the one that was meant', async (t) => {
  for (const [written, label, meant, step] of [
    ['${LABEL:-${NAMESPACE}}', '${NAMESPACE}', 'traces', 'set cluster: "${NAMESPACE}"'],
    ['${RELEASE:-${NAMESPACE}}', 'tempo}', 'tempo', 'set cluster: "${RELEASE}"'],
    ['tempo.$NAMESPACE', 'tempo.$NAMESPACE', 'tempo.traces', 'set cluster: "tempo.${NAMESPACE}"'],
    ['$(ZONE)', '$(ZONE)', '<ZONE>', 'set cluster: "${ZONE}", and give ZONE a value'],
    ['"%RELEASE%"', '%RELEASE%', 'tempo', 'set cluster: "${RELEASE}"'],
    ['a.{{ .Release.Namespace }}', 'a.{{ .Release.Namespace }}', 'a.traces', 'set cluster: "a.${NAMESPACE}"'],
    ['<release>.{namespace}', '<release>.{namespace}', 'tempo.traces', 'set cluster: "${RELEASE}.${NAMESPACE}"'],
    ['${EMPTY}.prod', '.prod', '<EMPTY>.prod', 'give EMPTY a value'],
    ['.prod', '.prod', '<MISSING>.prod', 'fill in the missing part'],
    ['tempo-${ZONE:-}', 'tempo-', 'tempo-<MISSING>', 'fill in the missing part'],
    [
      '<no value>.prod',
      '<no value>.prod',
      '<MISSING>.prod',
      'set cluster: "<MISSING>.prod", and fill in the missing part',
    ],
    ['|\n      tempo', 'tempo\n', 'tempo', 'set cluster: "tempo"'],
    ['tempo\n      stage:accept', 'tempo stage:accept', 'tempo', 'set cluster: "tempo"'],
    ['"tempo "', 'tempo ', 'tempo', 'set cluster: "tempo"'],
    ['tempo\u00a0', 'tempo\u00a0', 'tempo', 'set cluster: "tempo"'],
    ['“tem\u200bpo”', '“tem\u200bpo”', 'tempo', 'set cluster: "tempo"'],
    ['zu\u0308rich', 'zu\u0308rich', 'z\\u00fcrich', 'set cluster: "z\\u00fcrich"'],
    ['${QUOTED}.prod', '"tempo".prod', 'tempo.prod', 'set QUOTED=tempo'],
    ['${CRLF}.prod', 'tempo\r.prod', 'tempo.prod', 'set CRLF=tempo'],
    ['${COMMENTED}', 'tempo # ours', 'tempo', 'set COMMENTED=tempo'],
    ['${POD}', '$(NAMESPACE)', 'traces', 'set POD=traces'],
    ['${INNER}', '${RELEASE}', 'tempo', 'set INNER=tempo'],
  ] as const) {
    const [found] = read(fence('', written)).fences;
    t.equal(found?.cluster, label);
    matches(t, found?.labelWarning, containing(`You probably meant "${meant}": ${step}.`));
    t.strictSame(warnings(fence('', written)), [`f:3: fences[0].cluster: ${found?.labelWarning}`]);
    matches(t, refusal(fence('stage: strict', written)), containing('fences[0].stage'), 'it hides no other problem');
  }
  for (const label of [
    '${RELEASE}.${ZONE:-eu}',
    'tempo${ZONE:-}',
    'a--b_c:8301',
    'zürich',
    "Ann's ring",
    'a.svc.cluster.local.',
  ]) {
    t.strictSame(warnings(fence('', label)), [], label);
  }
});

t.test("a gateway's labels", async (t) => {
  matches(t, warnings('gateway: { cluster: "{app}.$NAMESPACE", rings: [{ ring: a, cluster: "wan " }] }'), [
    /gateway.cluster: SUSPICIOUS .* set cluster: "{app}.{namespace}"/,
    /gateway.rings\[0\].cluster: SUSPICIOUS .* meant "wan"/,
  ]);
  matches(t, warnings('gateway: { cluster: "{app}.${NAMESPACE}" }'), [
    /the gateway's own namespace.* meant "{app}.{namespace}"/,
  ]);
  t.strictSame(warnings('gateway: { cluster: "{app.kubernetes.io/instance}.{namespace}:{port}" }'), []);
});

t.test('other values that are taken, but look wrong', async (t) => {
  matches(t, warnings(fence('limits: { streams: 2.000 }')), [
    containing('2.000 is read as 2; if you mean thousands, use 2000'),
  ]);
  matches(t, warnings(fence('admit: { dns: [a], names: [$RELEASE-*] }')), [containing('only in the form ${RELEASE}')]);
  matches(t, warnings(`${fence('')}admin: { writeToken: $A_VERY_SECRET_TOKEN }`), [
    /^(?!.*SECRET).*writeToken: is used unchanged/,
  ]);
  matches(
    t,
    warnings(fence('admit: { cidrs: [fc00::/7, 0.0.0.0/0, ::/0, "::ffff:0:0/96", 128.0.0.0/1] }')),
    ['0.0.0.0/0 ALLOWS EVERY IPv4 ADDRESS', 'EVERY IPv6', 'EVERY IPv4', 'FAR MORE'].map(containing),
  );
});

t.test('a rule or a path that means something else than it seems to', async (t) => {
  const admit = (rules: string) => warnings(fence(`admit: { dns: [a], ${rules} }`));
  for (const name of ['ingester-.*', '.*', '^a', 'a|b', 'a-[0-9]', 'a-{1,2}'])
    matches(t, admit(`names: ["${name}"]`), [containing('only * and ? are wildcards')], name);
  for (const name of ['a-* b-*', 'a,b'])
    matches(t, admit(`names: ["${name}"]`), [containing('is read as one pattern')], name);
  for (const cidr of ['10.5.0.0', '0.0.0.0', 'fd00::'])
    matches(t, admit(`cidrs: ["${cidr}"]`), [containing('one address')], cidr);
  t.strictSame(admit('names: [a-*, web.*, "*.dc?"], cidrs: [10.5.0.0/32, 10.5.0.10, "::1"]'), []);
  matches(t, warnings(`${fence('')}stateFile: ~/state`), [containing('use ${HOME}')]);
  matches(t, warnings(fence(`encryption: { keyFiles: [${'k'.repeat(43)}=] }`)), [containing('looks like a key')]);
});

t.test('spellings with one meaning are taken', async (t) => {
  for (const [usual, ...others] of [
    [
      'listen: "0.0.0.0:7000"',
      'listen: :7000',
      'listen: 7000',
      'listen: "7000"',
      'listen: ${PORT}',
      'listen: :${PORT}',
    ],
    ['listen: "[::]:7000"', 'listen: [::]:7000', 'listen: [::]:${PORT}'],
    ['listen: "127.0.0.1:7946"', 'listen: localhost:7946', 'listen: “127.0.0.1:7946”'],
    [
      'transparent: { port: 7000 }',
      'transparent: { port: "7000" }',
      'transparent: {port: ${PORT}}',
      'transparent: { port: ${X:-7000} }',
    ],
    ['transparent: {}', 'transparent:', 'transparent: true'],
    ['transparent: { peerPorts: [1, 2] }', 'transparent: { peerPorts: "1,2" }'],
    ['limits: { idle: 90s }', 'limits: { idle: 1m30s }', 'limits: { idle: 0h1.5m0s }', 'limits: { idle: 90 seconds }'],
    ['limits: { settle: 0s, idle: 24h }', 'limits: { settle: 0, idle: 1d }'],
    [
      'limits: { holdBytes: 1048576 }',
      ...['1Mi', '1_048_576', '"1.048576e+06"'].map((size) => `limits: { holdBytes: ${size} }`),
    ],
    ['shield: false', 'shield: "false"', 'shield: No', 'shield: off'],
    ['stage: accept', 'stage: Accept', '<<: { stage: accept }'],
    ['encryption: { reseal: on, keyFiles: [/k] }', 'encryption: { reseal: true, keyFiles: /k }'],
    ['admit: { cidrs: [10.0.0.0/8, fd00::/8] }', 'admit: { cidrs: ${NETS} }'],
  ] as const) {
    for (const other of others) t.strictSame(read(fence(other)).file, read(fence(usual)).file, other);
  }
  const { fences, notes } = read(fence('listen: 10.0.0.1:7946').replace('127.0.0.1', ''));
  matches(t, fences[0]?.mode, { app: { address: '127.0.0.1', port: 7947 } });
  t.equal(notes[0]?.text, 'f:5: fences[0].app.address: read as 127.0.0.1:7947');
  const anchors = 'x-unused: ${UNSET}\ndefaults: &app\n  sends: own\n  takes: own\n';
  const merged = `${anchors}${fence('app: { takes: any, <<: *app }')}`;
  matches(t, read(merged).fences[0]?.labelModes, { sends: 'own', takes: 'any' });
  matches(t, refusal(merged.replace('sends: own', 'sends: all')), /^f:3: fences\[0\].app.sends/);
});

t.test('other spellings are refused with their line, the cause and the right one', async (t) => {
  for (const [line, advice] of [
    ['listen: tempo-0:7946', 'host names are not resolved'],
    ['listen: 0.0.0.0', 'use "0.0.0.0:PORT"'],
    ['listen: ${EMPTY}:7946', 'its variable is empty'],
    ['listen: $POD_IP:7946', 'in the form ${POD_IP}'],
    ['transparent: { port: ${X:-${PORT}} }', 'a default cannot contain a variable'],
    ['transparent: { port: 7946/udp }', 'use only the port: 7946'],
    ['transparent: { port:7946 }', '"port: VALUE"'],
    ['transparent: { port: 7946', 'never closed: add }'],
    ['transparent: { proxy_port: 1 }', 'did you mean proxyPort?'],
    ['limits: { holdBytes: 16MB }', '16MiB'],
    ['limits: { streams: 1,024 }', 'a comma here as the end of a value'],
    ['stage: {{ .Values.stage }}', 'an unrendered template'],
    ['stage = accept', '"stage: VALUE"'],
    ['stage accept', 'a key is missing its colon'],
    ['admit:', 'it is empty'],
    ['admit: { cidrs: }', 'an empty allowlist allows every address'],
    ['admit: { dns: ["ring.${EMPTY}.svc"] }', 'its variable is empty'],
    ['admit: { dns: ["http://ring:7946"] }', "remove the URL's scheme"],
    ['admit: { dns: ["http://ring.test"] }', "remove the URL's scheme"],
    ['transparent: { peerPorts: 7947-7950 }', 'not supported'],
    ['admit: [10.0.0.0/8]', 'its keys are cidrs, dns'],
    ['admit: { cidrs: ${EMPTY} }', 'its variable is empty'],
    ['admit: { names: [*-a] }', 'starts with * needs quotes'],
    ['tls: { caFile: "C:\\Users\\ca" }', 'use single quotes'],
    ['<<: defaults', 'use <<: *NAME'],
    ['stgae: accept', 'did you mean stage?'],
    ['cluster_label: a', 'did you mean cluster?'],
    ['sends: own', 'did you mean sends under fences[0].app?'],
    ['listen: localhost', 'use "localhost:PORT"'],
    ['listen: http://10.0.0.1:7946', "remove the URL's scheme"],
    ['listen: { port: 7946 }', 'use "ADDRESS:PORT", in quotes'],
    ['stage: accept#soon', 'a comment needs a space before its #'],
    ['stage: <no value>', 'rendered with a missing value'],
    ['stage: "{{ .Values.stage }}"', 'template'],
    ['stage: { accept: }', 'ends with a colon needs quotes'],
    ['stage:', 'it is empty: set a value'],
    ['admit: cidrs=10.0.0.0/8', '"cidrs: VALUE"'],
    ['admit: { cidrs: [ring.test] }', 'names belong in admit.dns'],
    ['admit: { cidrs: { a: b } }', 'start each entry with "- "'],
    ['admit: { pods: { selector: { app: tempo } } }', '"KEY=VALUE,KEY=VALUE"'],
    ['limits: { streams: "1.024.000" }', 'use 1024000, without separators'],
    ['admin: {}', 'did you mean admit, or admin at the top level?'],
  ] as const) {
    matches(t, refusal(fence(line)), /^f:4: [^\n]*$/, line);
    matches(t, refusal(fence(line)), containing(advice), line);
  }
  matches(t, refusal('fences:\n  a: { cluster: b }'), containing('start each entry with "- name: NAME"'));
  matches(t, refusal('kind: ConfigMap\nmetadata: {}'), containing('this is a Kubernetes manifest'));
  const merges = Array.from({ length: 12 }, (_, i) => `x-${i + 1}: &a${i + 1} { <<: [${Array(9).fill(`*a${i}`)}] }`);
  matches(t, refusal(['x-0: &a0 { a: 1 }', ...merges].join('\n')), containing('Excessive alias count'));
});

for (const example of ['quickstart', 'sidecar']) {
  t.test(`config/${example}.yaml as editors save it`, async (t) => {
    const text = readFileSync(new URL(`../../../config/${example}.yaml`, import.meta.url), 'utf8');
    const files = {
      notepad: `\ufeff${text.replaceAll('\n', '\r\n')}`,
      powershell: Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le'),
      bigEndian: Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
      codePage: Buffer.from(`# Zürich\n${text}`, 'latin1'),
      helm: `---\n# Source: a\n---\n${text}---\n`,
    };
    const dir = t.testdir(files);
    for (const name of Object.keys(files)) t.strictSame(loadConfig(join(dir, name), ENV).file, read(text).file, name);
  });
}

t.test('an invisible character that breaks the file is named with its line', async (t) => {
  for (const [text, cause] of [
    [fence('stage:\u00a0accept'), /^f:4: this line has the invisible character U\+00A0/],
    [fence('stage: accept\u200b'), /^f:4: .* U\+200B/],
    [fence('').replaceAll(' ', '\u00a0'), /^f:2: .* U\+00A0/],
    [`${fence('')}\x1a`, /^f:6: .* U\+001A/],
    [fence('').replaceAll('\n', '\r'), /^f:1: this line ends with CR/],
  ] as const)
    matches(t, refusal(text), cause);
  const harmless = `${fence('stage: strict # a\u00a0comment')}stateFile: "/a\u00a0b"\n`.replaceAll('\n', '\r\n');
  matches(t, refusal(harmless), /^f:4: fences\[0\].stage/);
});

t.test('UTF-32, and UTF-16 without a byte order mark, are refused with the cause', async (t) => {
  const files = {
    utf16: Buffer.from(fence(''), 'utf16le'),
    utf32: Buffer.from(Uint32Array.from(`\ufeff${fence('')}`, (character) => character.charCodeAt(0)).buffer),
  };
  const dir = t.testdir(files);
  for (const name of Object.keys(files))
    t.throws(() => loadConfig(join(dir, name), {}), /the file has NUL bytes.*save it as UTF-8$/, name);
});

t.test('the code page of a label is not guessed', async (t) => {
  const dir = t.testdir({ file: Buffer.from(fence('', 'zürich'), 'latin1') });
  matches(t, loadConfig(join(dir, 'file'), {}).fences, [
    { cluster: 'z\ufffdrich', labelWarning: /save the file as UTF-8/ },
  ]);
});

t.test('the summary has what will run, and no token', async (t) => {
  const settings =
    'listen: :7946\n    stage: auto\n    admit: { dns: ${RINGFENCE_RING}, grace: 1m30s }\n    shield: no';
  t.strictSame(summarizeConfig(read(`${fence(settings)}admin: { writeToken: secret }`), 1), [
    'ok, 1 fence, 1 WARNING',
    '  a: cluster "blue", stage auto, listen 0.0.0.0:7946, app 127.0.0.1:7947, 1 allowlist entry',
    '    filters inbound gossip only, and cannot advance beyond accept',
    '    allows the addresses of ring.test.',
    '    cluster label: app.sends none, app.takes none, wire none',
    '    admit.grace: 90s',
    '    shield: false',
    '  admin API on 0.0.0.0:9746, accepts changes from loopback or with the token; no state file',
  ]);
  const gateway = read('gateway: { stage: auto, rings: [{ ring: a, cluster: b, admit: { cidrs: [10.0.0.0/8] } }] }');
  matches(
    t,
    summarizeConfig(gateway, 0).join('\n'),
    containing("ring a: cluster b, stage auto\n    allows the ring's pods and 10.0.0.0/8"),
  );
});
