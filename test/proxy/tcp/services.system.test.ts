/** A join through a ClusterIP of the ring goes to one of its pods, also where node's sockets carry the stream. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import t, { type Test } from 'tap';
import { createAdmission } from '../../../src/core/policy/admission.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import type { Endpoint, StreamSettings } from '../../../src/proxy/contract.ts';
import { createNodeStreams } from '../../../src/proxy/tcp/node-sockets.ts';
import type { Issued } from '../../lab/certificates.ts';
import { framed, MESSAGE, marked } from '../cases.ts';
import { makeContext, rejected } from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { ALERTMANAGER_STREAM } from '../messages.ts';
import { answerAtEnd, dial, startRecorder, until } from '../sockets.ts';
import { dialSecure, makeCertificates, startTlsRecorder, termsOf } from '../tls/tls-kit.ts';

/** Only the fence's rules know these addresses. Every connection goes to a server of the test on loopback. */
const APP = '10.0.0.1';
const POD: Endpoint = { address: '10.0.0.2', port: 7946 };
const CLUSTER_IP: Endpoint = { address: '10.96.0.5', port: 7946 };

const { authority, remove } = makeCertificates();
t.teardown(remove);
const MEMBER = authority.issue('of-the-ring', [POD.address, CLUSTER_IP.address]);
/** Another ring's pod that has got the address, with a certificate from the same CA. */
const NEW_OWNER = authority.issue('new-owner', [POD.address]);

interface Path {
  readonly transport: StreamSettings['transport'];
  readonly hasTls: boolean;
  frame(message: Buffer): Buffer;
}

const DSKIT_TLS: Path = { transport: 'dskit', hasTls: true, frame: (message) => framed('dskit-stream', message) };
const PATHS: Readonly<Record<string, Path>> = {
  plain: { transport: 'auto', hasTls: false, frame: (message) => message },
  'dskit-tls': DSKIT_TLS,
  'alertmanager-tls': {
    transport: 'alertmanager',
    hasTls: true,
    frame: (message) => Buffer.concat([ALERTMANAGER_STREAM, message]),
  },
};

/** Lets the app join through the ClusterIP. It sends no SNI, as memberlist dials addresses. `shown`: the certificate of the other side. */
async function join(t: Test, { transport, hasTls, frame }: Path, stage: Stage, shown: Issued = MEMBER) {
  const made = makeContext({ stage }, [{ address: '10.0.0.0', prefix: 24, family: 'ipv4' }]);
  const services = [{ name: 'default/join', ...CLUSTER_IP, pods: [{ ...POD, address: APP }, POD] }];
  const admission = createAdmission({ ...made.rules().admission, services });
  const streams = createNodeStreams(
    { ...made.context, admission: () => admission },
    { transport, rejectStreams: 'explain', limits: LIMITS, ...(hasTls && { tls: termsOf(MEMBER, authority) }) },
  );
  const answer = answerAtEnd(['answer']);
  const target = await (hasTls ? startTlsRecorder(termsOf(shown, authority), answer) : startRecorder(answer));
  const dialled: Endpoint[] = [];
  const server = createServer({ allowHalfOpen: true, pauseOnConnect: true }, (socket) =>
    streams.accept(socket, {
      direction: 'outbound',
      peer: CLUSTER_IP,
      from: APP,
      dial(to = CLUSTER_IP) {
        dialled.push(to);
        return connect({ port: target.port, host: '127.0.0.1', allowHalfOpen: true });
      },
    }),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(async () => {
    streams.stop();
    server.close();
    await target.close();
  });
  const { port } = server.address() as AddressInfo;
  const asApp = { cert: MEMBER.cert, key: MEMBER.key, ca: authority.cert, servername: '', host: CLUSTER_IP.address };
  const app = await (hasTls ? dialSecure(port, asApp) : dial(port));
  app.socket.end(frame(MESSAGE));
  await app.ended();
  app.socket.destroy();
  await until('the stream to be forgotten', () => streams.counts().outbound === 0);
  return { made, dialled, request: target.connections[0]?.received(), answer: app.received().toString('latin1') };
}

const EXPECTED = [
  ['observe', CLUSTER_IP, 'none'],
  ['accept', POD, 'none'],
  ['enforce', POD, 'own'],
] as const;

for (const [name, path] of Object.entries(PATHS)) {
  for (const [stage, destination, mark] of EXPECTED) {
    t.test(`${name}: at ${stage} a join through the ClusterIP goes to ${destination.address}`, async (t) => {
      const { made, dialled, request, answer } = await join(t, path, stage);
      t.strictSame(rejected(made.reading()), {});
      t.strictSame(dialled, [destination]);
      t.strictSame(request, path.frame(marked(mark, MESSAGE)));
      t.equal(answer, 'answer');
    });
  }
}

t.test('the certificate must name the ClusterIP, as the app demands, and the fault names the pod', async (t) => {
  const { made, dialled, request } = await join(t, DSKIT_TLS, 'accept', NEW_OWNER);
  t.strictSame(dialled, [POD]);
  t.equal(request?.length ?? 0, 0, 'the new owner gets nothing');
  t.strictSame(made.faults, [
    { code: 'tls_failed_outbound', message: 'TLS with the peer 10.0.0.2:7946 failed: ERR_TLS_CERT_ALTNAME_INVALID' },
  ]);
  t.strictSame(
    made.rejections.map(({ peer, reason }) => [peer, reason]),
    [[POD, 'tls_handshake_failed']],
  );
});
