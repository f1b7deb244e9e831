import { Duplex } from 'node:stream';
import { connect } from 'node:tls';
import t from 'tap';
import { describeNotGossip } from '../../../src/core/protocol/not-gossip.ts';

const CASES: [sent: string, said: string][] = [
  ['GET /-/ready HTTP/1.1\r\nUser-Agent: kube-probe/1.31\r\n\r\n', 'HTTP request GET /-/ready from kube-probe/1.31'],
  ['GET / HTTP/1.1\r\nuser-agent: Envoy/HC\r\nCookie: secret\r\n\r\n', 'HTTP request GET / from Envoy'],
  ['GET /metrics?key=secret HTTP/1.0\r\nAuthorization: Basic secret\r\n', 'HTTP request GET /metrics'],
  ['HEAD http://me:secret@host/healthz;secret HTTP/1.1\n', 'HTTP request HEAD /healthz'],
  ['POST /api/v1/secret/push HTTP/1.1\r\n\r\nUser-Agent: secret', 'HTTP request POST /api/v1/...'],
  ['CONNECT me:secret@host:443 HTTP/1.1\r\nUser-Agent: curl/8.5.0 (secret)', 'HTTP request CONNECT from curl/8.5.0'],
  ['GET /\x1b[31m HTTP/1.1\r\nUser-Agent: \x1b[31m', 'HTTP request GET /...'],
  [`GET ${'/api'.repeat(5_000)}`, 'HTTP request GET /api/api/api/api/api/...'],
  ['PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n', 'HTTP/2 without TLS, probably from a gRPC client or probe'],
  ['SSH-2.0-OpenSSH_9.2\r\n', 'SSH client'],
  ['\r\n\r\n\0\r\nQUIT\n\x21\x11', 'PROXY protocol v2 header from a load balancer'],
  ['*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n', 'Redis command'],
  ['PING\r\n', 'text "PING", probably from a health probe'],
  ['\n', 'empty line, probably from a health probe'],
  ['secret\n', '7 bytes, text'],
  ['\x30\x26\x02\x01\x01\x04\x06secret', '13 bytes, binary, first byte 0x30'],
  ['', '0 bytes'],
];

t.test('other protocols are named, and their secrets are left out', async (t) => {
  for (const [sent, said] of CASES) t.equal(describeNotGossip(Buffer.from(sent, 'latin1')), said);
});

/** What OpenSSL sends first. */
function clientHello(servername: string): Promise<Buffer> {
  return new Promise((resolve) => {
    connect({ servername, socket: new Duplex({ read() {}, write: (chunk: Buffer) => resolve(chunk) }) });
  });
}

t.test('a ClientHello, whole or cut off anywhere', async (t) => {
  const hello = await clientHello('loki.example');
  const said = new Set(Array.from(hello, (_, i) => describeNotGossip(hello.subarray(0, i + 2))));
  t.strictSame([...said], ['TLS handshake', 'TLS ClientHello', 'TLS ClientHello for loki.example']);
  for (const name of ['', 'a\x1b[31m']) t.equal(describeNotGossip(await clientHello(name)), 'TLS ClientHello');
});
