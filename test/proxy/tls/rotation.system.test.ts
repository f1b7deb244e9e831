/** Two mock apps behind fences, where each of the four may load new certificates at another time. */
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import type { PolicySettings } from '../../../src/core/policy/decide.ts';
import { encodeLabelHeader } from '../../../src/core/protocol/label.ts';
import { CredentialMirror, RECHECK_MS } from '../../../src/proxy/tls/credential-mirror.ts';
import { Credentials } from '../../../src/proxy/tls/credentials.ts';
import { parseOpening } from '../../../src/proxy/tls/opening.ts';
import { PEERS_MAX, PeerHandshakes, REDIAL_AFTER_MS } from '../../../src/proxy/tls/peer-handshakes.ts';
import type { TlsTermination } from '../../../src/proxy/tls/route.ts';
import { type Authority, createAuthority } from '../../lab/certificates.ts';
import { framed, MESSAGE, marked } from '../cases.ts';
import { FOREIGN, fenceTo, frames, makeContext, rejected, startFence, withClock } from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { ALERTMANAGER_STREAM } from '../messages.ts';
import { dial, echo, startRecorder } from '../sockets.ts';
import { dialSecure, startTlsRecorder } from './tls-kit.ts';

const root = mkdtempSync(join(tmpdir(), 'ringfence-rotation-'));
process.once('exit', () => rmSync(root, { recursive: true, force: true }));
const HOUR_MS = 3_600_000;
const PEER = '127.0.0.1';
const NAME = 'member.test';
/** A renewed CA keeps its name. */
const [CA1, CA2, CA3] = [1, 2, 3].map(() => createAuthority(mkdtempSync(join(root, 'ca-')), 'ca')) as [
  Authority,
  Authority,
  Authority,
];

interface Files {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

function issue(issuer: Authority, trusted: readonly Authority[], hoursAgo = 1, name = NAME): Files {
  const { cert, key } = issuer.issue('member', [name], Date.now() - hoursAgo * HOUR_MS);
  return { cert, key, ca: trusted.map((one) => one.cert).join('') };
}

const OLD = issue(CA1, [CA1], 2);
const NEW = issue(CA2, [CA2]);
const NEWEST = issue(CA3, [CA3]);
const OLD_WITH_BOTH = { ...OLD, ca: CA1.cert + CA2.cert };
const NEW_WITH_BOTH = { ...NEW, ca: CA1.cert + CA2.cert };
const EXPIRED = issue(CA1, [CA1], 100);
const MISNAMED = issue(CA1, [CA1], 1, 'other.test');

const credentialsOf = ({ cert, key, ca }: Files) => new Credentials(cert, key, ca);
const serialOf = ({ cert }: Files) => new X509Certificate(cert).serialNumber;

interface Setup {
  readonly app: Files;
  readonly fence: Files;
}

type Transport = 'dskit' | 'alertmanager';

/** An app that reads its files at startup, and its fence. Only Alertmanager verifies client certificates. */
async function startMember(t: Test, setup: Setup, policy: Partial<PolicySettings>, transport: Transport = 'dskit') {
  let appFiles = setup.app;
  let appCredentials = credentialsOf(appFiles);
  let fenceFiles = credentialsOf(setup.fence);
  let runs = 0;
  let skippedMs = 0;
  const now = () => performance.timeOrigin + performance.now() + skippedMs;
  const made = withClock(makeContext({ unterminatedTls: 'pass', ...policy }), now);
  const mirror = new CredentialMirror({
    files: () => fenceFiles,
    checkIfModified: async () => {},
    verifiesServers: true,
    wallNow: Date.now,
    onFault: made.context.onFault,
  });
  mirror.watch({ chain: async () => [appCredentials.certificate], runId: async () => `${runs}` }, now);
  const rules = { verifyServer: 'name', serverName: '' } as const;
  const peers = new PeerHandshakes(() => mirror.inUse());
  const tls: TlsTermination = {
    ...rules,
    context: () => mirror.inUse().context,
    clientAuth: true,
    mirror,
    peers,
    dialsPeers: true,
  };
  const server = startTlsRecorder(
    { ...rules, context: () => appCredentials.context, clientAuth: transport !== 'dskit' },
    echo,
  );
  const { target: app, fence } = await fenceTo(t, made, server, { transport, tls });
  return {
    made,
    app,
    mirror,
    port: fence.port,
    appFiles: () => appFiles,
    restartApp(files: Files): void {
      appFiles = files;
      appCredentials = credentialsOf(files);
      runs++;
    },
    loadFiles(files: Files): void {
      fenceFiles = credentialsOf(files);
    },
    skip(ms: number): void {
      skippedMs += ms;
    },
    /** The app sends a stream through its fence. Resolves to whether the other app received and returned it. */
    async reaches(port: number, client = appFiles): Promise<boolean> {
      const outbound = await startFence(made, port, { transport, tls, direction: 'outbound' });
      const isReached = await isEchoed(outbound.port, client, transport, policy.sends === 'own' ? 'own' : 'none');
      await outbound.close();
      return isReached;
    },
  };
}

async function isEchoed(
  port: number,
  client: Partial<Files>,
  transport: Transport,
  label: 'own' | 'none',
): Promise<boolean> {
  const message = marked(label, MESSAGE);
  const request =
    transport === 'dskit' ? framed('dskit-stream', message) : Buffer.concat([ALERTMANAGER_STREAM, message]);
  const dialler = await dialSecure(port, client);
  dialler.tls.end(request);
  await dialler.ended();
  dialler.raw.destroy();
  return dialler.received().equals(request);
}

/** The files that two apps and their fences started with. The apps alone accept each other in every row. */
const PAIRS: Readonly<Record<string, readonly [Setup, Setup]>> = {
  'one fence restarted after the CA changed': [
    { app: OLD, fence: NEW },
    { app: OLD, fence: OLD },
  ],
  'both fences restarted after the CA changed': [
    { app: OLD, fence: NEW },
    { app: OLD, fence: NEW },
  ],
  'the apps have a new CA before the fences': [
    { app: NEW, fence: OLD },
    { app: NEW, fence: OLD },
  ],
  'one fence lacks the new CA': [
    { app: NEW_WITH_BOTH, fence: NEW_WITH_BOTH },
    { app: OLD_WITH_BOTH, fence: OLD },
  ],
  'each fence has only the CA of its app': [
    { app: NEW_WITH_BOTH, fence: NEW },
    { app: OLD_WITH_BOTH, fence: OLD },
  ],
  'a fence restarted after the CA file changed, but before the certificate did': [
    { app: OLD, fence: { ...OLD, ca: NEW.ca } },
    { app: OLD, fence: OLD },
  ],
  "a fence's certificate has expired": [
    { app: OLD, fence: EXPIRED },
    { app: OLD, fence: OLD },
  ],
};

const POLICIES: readonly Partial<PolicySettings>[] = [
  { stage: 'observe' },
  { stage: 'accept' },
  { stage: 'label' },
  { stage: 'enforce' },
  { stage: 'enforce', sends: 'own', takes: 'own', wire: 'own' },
];

for (const [title, [first, second]] of Object.entries(PAIRS)) {
  t.test(title, async (t) => {
    for (const policy of POLICIES) {
      for (const transport of ['dskit', 'alertmanager'] as const) {
        const one = await startMember(t, first, policy, transport);
        const two = await startMember(t, second, policy, transport);
        const reached = [await one.reaches(two.port), await two.reaches(one.port), await one.reaches(two.port)];
        t.strictSame(reached, [true, true, true], `${transport} with ${JSON.stringify(policy)}`);
        t.strictSame([...one.made.rejections, ...two.made.rejections], [], 'nothing is reported as rejected');
      }
    }
  });
}

t.test('the fence keeps replaced credentials until its app restarts, through two renewals', async (t) => {
  const one = await startMember(t, { app: OLD, fence: OLD }, { stage: 'enforce' });
  const two = await startMember(t, { app: OLD, fence: OLD }, { stage: 'enforce' });
  for (const files of [NEW, NEWEST]) {
    for (const member of [one, two]) member.loadFiles(files);
    t.ok(await one.reaches(two.port));
    t.ok(await two.reaches(one.port, { ...files, ca: OLD.ca }), 'dskit presents its new client certificate at once');
  }
  t.strictSame(
    frames(two.made.reading()),
    { 'inbound dskit stream own pass': 2, 'outbound dskit stream none pass': 2 },
    'all was read',
  );
  const oldClient = { ...OLD, ca: CA1.cert + CA3.cert };
  const sendLabelled = async (): Promise<number> => {
    const before = two.app.connections.length;
    await isEchoed(two.port, oldClient, 'dskit', 'own');
    return two.app.connections.length - before;
  };
  t.equal(await sendLabelled(), 1);
  for (const member of [one, two]) member.restartApp(NEWEST);
  t.strictSame([await sendLabelled(), await sendLabelled()], [0, 0], 'the old certificate no longer reaches the app');
  t.ok(await one.reaches(two.port));
  t.strictSame(
    one.made.faults.map(({ code }) => code),
    ['tls_previous_kept', 'tls_previous_dropped'],
  );
});

t.test('the fence keeps the previous CA if the CA file changes first, until that is rolled back', async (t) => {
  const one = await startMember(t, { app: OLD, fence: OLD }, { stage: 'enforce' });
  const two = await startMember(t, { app: OLD, fence: OLD }, { stage: 'enforce' });
  for (const files of [{ ...OLD, ca: NEW.ca }, OLD]) {
    one.loadFiles(files);
    t.strictSame([await one.reaches(two.port), await two.reaches(one.port)], [true, true]);
  }
  t.notOk(one.mirror.inUse().trusts([new X509Certificate(NEW.cert)]), 'the CA that was rolled back is not trusted');
});

t.test('a member without a fence stays connected if the CA file changes before the certificate', async (t) => {
  const halfway = { ...OLD, ca: NEW.ca };
  for (const [what, fence] of Object.entries({ reloaded: OLD, restarted: halfway })) {
    const member = await startMember(t, { app: OLD, fence }, { stage: 'accept' });
    member.loadFiles(halfway);
    t.ok(await isEchoed(member.port, OLD, 'dskit', 'none'), `the fence ${what}`);
  }
});

t.test('a connection that was forwarded unread is closed when the stage advances', async (t) => {
  const endings = (['observe', 'label'] as const).map(async (stage) => {
    const { made, port } = await startMember(t, { app: OLD, fence: NEW }, { stage }, 'alertmanager');
    const unlabelled = await dialSecure(port, OLD);
    t.teardown(() => unlabelled.raw.destroy());
    t.equal(unlabelled.ending(), 'open', stage);
    made.setStage('enforce');
    // The wait must end before the fence's own timeouts, which also reset a connection.
    const waitMs = Math.min(LIMITS.headerTimeoutMs, LIMITS.idleTimeoutMs) / 2;
    await Promise.race([unlabelled.ended(), pause(waitMs, undefined, { ref: false })]);
    return unlabelled.ending();
  });
  t.strictSame(await Promise.all(endings), ['reset', 'reset']);
});

t.test('the fence presents the newest certificate that its app is sure to trust', async (t) => {
  const { mirror, loadFiles, restartApp } = await startMember(t, { app: OLD, fence: OLD }, {});
  const presented = async (): Promise<string> => {
    await mirror.refresh('127.0.0.1');
    return mirror.inUse().certificate.serialNumber;
  };
  const renewed = issue(CA1, [CA1]);
  loadFiles(renewed);
  t.equal(await presented(), serialOf(renewed), 'a certificate from the same CA');
  for (const files of [EXPIRED, NEW_WITH_BOTH]) {
    loadFiles(files);
    t.equal(await presented(), serialOf(renewed));
  }
  restartApp(NEW_WITH_BOTH);
  t.equal(await presented(), serialOf(NEW));
  t.equal(mirror.whyUnread(true), undefined);
  restartApp(NEWEST);
  await presented();
  t.equal(mirror.whyUnread(true), "the fence has no valid certificate from the CA that signed the app's certificate");
});

t.test('a fence that cannot terminate TLS still rejects other rings at enforce', async (t) => {
  const ours = await startMember(t, { app: OLD, fence: NEW }, { stage: 'enforce' });
  t.notOk(await isEchoed(ours.port, OLD, 'dskit', 'none'), 'an allowed address with a valid certificate');
  const foreign = await dial(ours.port);
  foreign.socket.end(Buffer.concat([encodeLabelHeader(FOREIGN), Buffer.of(22, 3, 1)]));
  await foreign.ended();
  t.strictSame(rejected(ours.made.reading()), {
    'inbound tls stream label_missing': 1,
    'inbound tls stream label_foreign': 1,
  });
  t.equal(ours.app.connections.length + ours.app.failures.length, 0, 'the app was never dialled');
  const bare = await startMember(t, { app: OLD, fence: OLD }, { stage: 'observe' });
  t.notOk(await ours.reaches(bare.app.port), 'a foreign member without a fence, at an allowed address');
  t.equal(bare.app.connections.length, 0);
});

t.test('the fences read the gossip again once the files have caught up', async (t) => {
  const one = await startMember(t, { app: NEW, fence: OLD }, { stage: 'enforce' });
  const two = await startMember(t, { app: NEW, fence: NEW }, { stage: 'enforce' });
  t.ok(await two.reaches(one.port));
  one.loadFiles(NEW);
  two.skip(REDIAL_AFTER_MS);
  t.ok(await two.reaches(one.port));
  t.strictSame(frames(one.made.reading()), { 'inbound tls stream own pass': 1, 'inbound dskit stream own pass': 1 });
});

t.test('observe fails no connection that would work without a fence', async (t) => {
  const bare = await startMember(t, { app: OLD, fence: OLD }, {});
  for (const [what, fence] of Object.entries({ EXPIRED, MISNAMED, NEW, NEW_WITH_BOTH })) {
    const member = await startMember(t, { app: OLD, fence }, { stage: 'observe' });
    t.ok(await isEchoed(member.port, OLD, 'dskit', 'none'), `inbound, with the certificate ${what}`);
    t.ok(await member.reaches(bare.app.port), `outbound, with the certificate ${what}`);
  }
  const member = await startMember(t, { app: OLD_WITH_BOTH, fence: OLD }, { stage: 'observe' });
  t.ok(await isEchoed(member.port, { ca: OLD.ca }, 'dskit', 'none'), 'dskit needs no client certificate');
  bare.restartApp(NEW_WITH_BOTH);
  t.ok(await member.reaches(bare.app.port), 'a peer that only the app trusts');
  member.restartApp(NEW);
  member.skip(RECHECK_MS);
  t.ok(await member.reaches(bare.app.port), 'the first connection after a restart with another CA');
  const alertmanager = await startMember(t, { app: OLD_WITH_BOTH, fence: OLD }, { stage: 'observe' }, 'alertmanager');
  t.ok(await isEchoed(alertmanager.port, NEW_WITH_BOTH, 'alertmanager', 'none'), 'a client that only the app trusts');
});

t.test('unread TLS needs the cluster label at enforce if the app does not verify labels', async (t) => {
  const policy = { stage: 'enforce', sends: 'own', takes: 'own', takesAny: true } as const;
  const { port } = await startMember(t, { app: OLD, fence: NEW }, policy);
  t.notOk(await isEchoed(port, OLD, 'dskit', 'none'));
});

t.test("replaced credentials do not accept the app's new CA", async (t) => {
  const { mirror, loadFiles } = await startMember(t, { app: OLD, fence: OLD }, {});
  await mirror.refresh(PEER);
  const previous = mirror.contextToApp();
  loadFiles(NEW);
  t.ok(mirror.contextToApp() === previous);
});

t.test('the fence remembers the handshakes of a limited number of peers', async (t) => {
  const credentials = credentialsOf(OLD);
  const peers = new PeerHandshakes(() => credentials);
  for (let i = 0; i <= PEERS_MAX; i++) peers.noteDial(`peer-${i}`, 'verified', 0);
  t.strictSame([peers.lastDial('peer-0'), peers.lastDial('peer-1')], [undefined, 'verified']);
});

t.test('observe forwards plaintext', async (t) => {
  const { mirror } = await startMember(t, { app: OLD, fence: OLD }, {});
  const rules = { clientAuth: true, verifyServer: 'name', serverName: '', dialsPeers: true } as const;
  const tls = {
    ...rules,
    context: () => mirror.inUse().context,
    mirror,
    peers: new PeerHandshakes(() => mirror.inUse()),
  };
  const { fence } = await fenceTo(t, makeContext({ stage: 'observe' }), startRecorder(echo), {
    transport: 'dskit',
    tls,
  });
  const client = await dial(fence.port);
  client.socket.end(framed('dskit-stream', MESSAGE));
  await client.ended();
  t.strictSame(client.received(), framed('dskit-stream', MESSAGE));
});

t.test('at accept, the app decides about a newer client certificate, but not about an older one', async (t) => {
  const attempts = async (setup: Setup, client: Files): Promise<readonly boolean[]> => {
    const { port } = await startMember(t, setup, { stage: 'accept' });
    return [await isEchoed(port, client, 'dskit', 'none'), await isEchoed(port, client, 'dskit', 'none')];
  };
  t.strictSame(await attempts({ app: OLD, fence: OLD }, NEW_WITH_BOTH), [false, true]);
  t.strictSame(await attempts({ app: NEW, fence: NEW }, OLD_WITH_BOTH), [false, false]);
});

t.test('a fence steps aside after its app has refused it three times in a row, and tries again later', async (t) => {
  const { mirror, skip } = await startMember(t, { app: OLD, fence: OLD }, {});
  await mirror.refresh('127.0.0.1');
  const after = (...causes: readonly (string | undefined)[]): boolean => {
    for (const cause of causes) mirror.noteHandshake('outbound', cause);
    return mirror.canTerminate(false);
  };
  t.ok(after('ALERT', 'ALERT', undefined, 'ALERT', 'ALERT'));
  t.notOk(after('ALERT'));
  skip(RECHECK_MS);
  t.ok(after());
});

t.test('a truncated or malformed ClientHello is parsed without throwing', async (t) => {
  const hello = Buffer.concat([Buffer.of(22, 3, 1, 0, 200), Buffer.alloc(200, 0xff)]);
  t.strictSame(
    [1, 5, 204].map((length) => parseOpening(hello.subarray(0, length))),
    [5, 205, 205],
  );
  t.strictSame(parseOpening(hello), { kind: 'hello', serverName: '', fenceIssuer: undefined });
});
