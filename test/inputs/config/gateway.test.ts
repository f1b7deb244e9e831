import t from 'tap';
import { ConfigError, parseConfig } from '../../../src/inputs/config/load.ts';
import { matches } from '../../matches.ts';

const parse = (text: string) => parseConfig(text, 'g.yaml', {});

function problemsOf(text: string): readonly string[] {
  try {
    parse(text);
    return [];
  } catch (error) {
    if (error instanceof ConfigError) return error.lines;
    throw error;
  }
}

t.test('an empty gateway has no selector, and names the ring by release and namespace', async (t) => {
  const { fences, gateway } = parse('gateway: {}');
  t.strictSame(fences, []);
  matches(t, gateway, {
    namespaces: [],
    cluster: '{app.kubernetes.io/instance}.{namespace}',
    rings: [],
  });
  t.equal(gateway?.selector, undefined, 'a written selector can be told from none');
  t.equal(gateway?.stage, undefined, 'what is not set stays open for rings and annotations');
});

t.test('settings of a fence mean the same for a gateway and for a ring', async (t) => {
  const text = `gateway:
  selector: app=consul,component in (server, client)
  ports: [serf*, 8301]
  cluster: "{release}.{namespace}:{port}"
  stage: auto
  limits: { idle: 5m }
  transparent: { whenDown: open }
  rings:
    - { ring: "*:8302", cluster: wan, stage: observe, admit: { cidrs: [10.0.0.0/8] } }`;
  const { gateway, notes } = parse(text);
  matches(t, gateway, { stage: 'auto', limits: { idle: 300_000 }, transparent: { whenDown: 'open' } });
  matches(t, gateway?.rings, [{ ring: '*:8302', cluster: 'wan', stage: 'observe', admit: { cidrs: ['10.0.0.0/8'] } }]);
  matches(
    t,
    notes.map(({ text }) => text),
    ['g.yaml:7: gateway.transparent.whenDown: gossip is NOT FILTERED while this fence is down'],
  );
});

t.test('a number from a variable is a port', async (t) => {
  const { gateway } = parseConfig(`gateway: { ports: ["\${PORT}"] }`, 'g.yaml', { PORT: '9094' });
  t.strictSame(gateway?.ports, [9094]);
});

const BAD: readonly (readonly [text: string, ...lines: string[]])[] = [
  ['{}', 'g.yaml:1: fences: is missing'],
  ['fences: []', 'g.yaml:1: fences: must have at least 1 entries'],
  [
    'gateway: {}\nfences: [{ name: a, cluster: b, transparent: {} }]',
    'g.yaml:1: gateway: fences and gateway cannot both be set: a process runs either the listed fences or a gateway',
  ],
  ['gateway:\n  selectors: x', 'g.yaml:2: gateway.selectors: unknown key; did you mean selector?'],
  ['gateway:\n  selector: app='],
  [
    'gateway:\n  selector: "app in tempo"',
    'g.yaml:2: gateway.selector: must be a label selector, such as app=tempo,tier!=test or app in (tempo, loki), not "app in tempo"',
  ],
  [
    'gateway:\n  selector: [app=tempo, "a b"]',
    'g.yaml:2: gateway.selector[1]: must be a label selector, such as app=tempo,tier!=test or app in (tempo, loki), not "a b"',
  ],
  ['gateway:\n  selector: [app=tempo, "app.kubernetes.io/managed-by=prometheus-operator,alertmanager"]'],
  ['gateway:\n  namespaces: [Traces]', 'g.yaml:2: gateway.namespaces[0]: is not a valid namespace name, not "Traces"'],
  ['gateway:\n  ports: [0]', 'g.yaml:2: gateway.ports[0]: must be at least 1, not 0'],
  [
    'gateway:\n  ports: ["70000"]',
    'g.yaml:2: gateway.ports[0]: must be a port from 1 to 65535, or the name of a container port, which may contain the wildcards * and ?',
  ],
  [
    'gateway:\n  cluster: "{app.kubernetes.io/instance.{namespace}"',
    'g.yaml:2: gateway.cluster: must be text with the names of pod labels in braces, such as {app.kubernetes.io/instance}.{namespace}, not "{app.kubernetes.io/instance.{namespace}"',
  ],
  [
    'gateway:\n  stage: later',
    'g.yaml:2: gateway.stage: must be one of observe, accept, label, enforce, auto, not "later"',
  ],
  [
    'gateway:\n  limits: { idle: 1 }',
    'g.yaml:2: gateway.limits.idle: a duration is a number with ms, s, m or h, such as 500ms, 1.5s or 1m30s, not 1; if you mean seconds, use 1s',
  ],
  ['gateway:\n  limits: { idle: 1ms }', 'g.yaml:2: gateway.limits.idle: must be 100ms to 24h, not "1ms"'],
  ...['http://10.0.0.1:8001', 'https://a:b@c', 'https://c?d', 'kubernetes'].map((server): [string, string] => [
    `gateway:\n  api: { server: "${server}" }`,
    `g.yaml:2: gateway.api.server: must be an https URL, or a local http URL such as that of kubectl proxy: http://127.0.0.1:8001, not "${server}"`,
  ]),
  ['gateway:\n  api: { server: "http://127.0.0.1:8001" }'],
  [
    'gateway:\n  listen: 10.0.0.1:7946',
    'g.yaml:2: gateway.listen: unknown key; valid keys here are selector, namespaces, ports, cluster, api, stage, wire, admit, rejectStreams, shield, quarantine, encryption, tls, memory, limits, transparent, app, rings',
  ],
  [
    'gateway:\n  transparent: { port: 7946 }',
    'g.yaml:2: gateway.transparent.port: unknown key; valid keys here are peerPorts, uid, tcpSource, whenDown, dscpMarks, kernelPath',
  ],
  [
    'gateway:\n  transparent: { uid: 1337 }',
    "g.yaml:2: gateway.transparent.uid: 1337 is the uid of Istio's proxy, whose traffic is not intercepted: give the fence its own uid",
  ],
  ['gateway:\n  rings:\n    - { stage: auto }', 'g.yaml:3: gateway.rings[0].ring: is missing'],
  [
    'gateway:\n  rings:\n    - { ring: a, transparent: { uid: 9 } }',
    'g.yaml:3: gateway.rings[0].transparent.uid: unknown key; did you mean uid under gateway.transparent?',
  ],
  [
    'gateway:\n  stage: observe\n  rings:\n    - { ring: "*" }\n    - { ring: loki.*, app: { sends: own } }',
    'g.yaml:5: gateway.rings[1].stage: observe is not possible: the fence must add or strip the cluster label, and it does neither at observe. The app and the unfenced members use the label differently, according to these settings: app.sends: own, app.takes: none, wire: none; start at accept',
  ],
  [
    'gateway:\n  encryption: { reseal: on }',
    'g.yaml:2: gateway.encryption.reseal: needs the gossip keys: list their files in keyFiles',
  ],
];

for (const [text, ...lines] of BAD) {
  t.test(`${JSON.stringify(text)}: ${lines.length === 0 ? 'fine' : 'refused'}`, async (t) =>
    t.strictSame(problemsOf(text), lines),
  );
}
