/**
 * Describes traffic on a gossip port that is not gossip, such as a scrape, a probe or a client of another service. Such
 * traffic may contain passwords and tokens, and anyone can read the description in the admin API. The description
 * therefore includes only fields that are known to be harmless, and no content at all from an unknown protocol.
 */

/**
 * How much of a connection's start is read: enough for the headers of a request, and for a ClientHello with
 * post-quantum keys.
 */
export const NOT_GOSSIP_HEAD_BYTES = 4_096;

export const HTTP2_TEXT = 'HTTP/2 without TLS, probably from a gRPC client or probe';

/** Protocols by their first bytes, read as Latin-1. */
const PREFIXES: readonly (readonly [prefix: string, name: string])[] = [
  ['PRI * HTTP/2', HTTP2_TEXT],
  ['HTTP/1.', 'HTTP response'],
  ['SSH-', 'SSH client'],
  ['PROXY ', 'PROXY protocol v1 header from a load balancer'],
  ['\r\n\r\n\0\r\nQUIT\n', 'PROXY protocol v2 header from a load balancer'],
];

/**
 * Identifies the protocol of `bytes`, which is the start of a connection or a packet. Returns one line of printable
 * ASCII, or undefined if the protocol is unknown. Never throws.
 */
function nameProtocol(bytes: Uint8Array): string | undefined {
  const head = Buffer.from(bytes.subarray(0, NOT_GOSSIP_HEAD_BYTES));
  const text = head.toString('latin1');
  if (text.startsWith('\x16\x03')) return describeTls(head);
  if (/^\*\d+\r\n\$/.test(text)) return 'Redis command';
  if (/^[\r\n]+$/.test(text)) return 'empty line, probably from a health probe';
  const probe = /^(ping|health(?:check|z)?|status|stats|ruok|hello|help|version|quit)\s*$/i.exec(text)?.[1];
  if (probe !== undefined) return `text "${probe}", probably from a health probe`;
  return PREFIXES.find(([prefix]) => text.startsWith(prefix))?.[1] ?? describeHttp(text);
}

/** Describes any bytes in one line. For an unknown protocol, it reports whether they are text or binary. */
export function describeNotGossip(bytes: Uint8Array): string {
  const name = nameProtocol(bytes);
  if (name !== undefined || bytes.length === 0) return name ?? '0 bytes';
  const head = Buffer.from(bytes.subarray(0, NOT_GOSSIP_HEAD_BYTES));
  const isText = /^[ -~\t\r\n]+$/.test(head.toString('latin1'));
  return `${bytes.length} bytes, ${isText ? 'text' : `binary, first byte 0x${head.toString('hex', 0, 1)}`}`;
}

/**
 * Describes an HTTP request by its method, path and the client's product name. The query, the authority and other
 * headers are never included.
 */
function describeHttp(text: string): string | undefined {
  const request = /^(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS|CONNECT|TRACE) (?:https?:\/\/[^/\s]*)?(\/[^\s?#;]*)?/.exec(
    text,
  );
  if (request === null) return undefined;
  const [, method, path] = request;
  const [headers = ''] = text.split(/\r?\n\r?\n/, 1);
  const agent = /^user-agent: *(Consul Health Check|[a-z][a-z_-]{0,23}(?:\/v?[\d.]{1,12}|(?=[/\s]|$)))/im.exec(
    headers,
  )?.[1];
  return `HTTP request ${method}${path === undefined ? '' : ` ${harmlessPath(path)}`}${agent === undefined ? '' : ` from ${agent}`}`;
}

/** Path segments that scrapers, probes and clients of common memberlist apps request. */
const PLAIN_SEGMENT =
  /^(|-|v\d|api|metrics|federate|prometheus|stats|status|ping|health(z|y|check)?|readyz?|readiness|livez?|liveness|actuator|debug|pprof|memberlist|ring|loki|push|traces|logs|alerts|agent|leader|favicon\.ico)$/;
const SEGMENTS_MAX = 6;

/** Truncates a path at its first unusual segment, because webhooks have their secret in the path. */
function harmlessPath(path: string): string {
  const segments = path.split('/');
  const cut = segments.findIndex((segment, i) => i === SEGMENTS_MAX || !PLAIN_SEGMENT.test(segment));
  return cut < 0 ? path : `${segments.slice(0, cut).join('/')}/...`;
}

/** RFC 8446: the record's header has 5 bytes; then come type and length (4), version (2) and random (32). */
const HANDSHAKE_TYPE_AT = 5;
const SESSION_ID_AT = 43;
const CLIENT_HELLO = 1;
/**
 * The layout of the server name extension (RFC 6066). Nine bytes precede the name: the extension's type (2) and length
 * (2), the list's length (2), and the name's type (1) and length (2).
 */
const SERVER_NAME = { type: 0, at: 9 } as const;

function describeTls(record: Buffer): string {
  if (record[HANDSHAKE_TYPE_AT] !== CLIENT_HELLO) return 'TLS handshake';
  const name = serverName(record);
  return /^[\w.-]{1,160}$/.test(name) ? `TLS ClientHello for ${name}` : 'TLS ClientHello';
}

/** Returns the SNI name, or an empty string if the ClientHello has none or is truncated. */
function serverName(hello: Buffer): string {
  const skip = (at: number, lengthBytes: number): number =>
    at + lengthBytes + (at + lengthBytes > hello.length ? 0 : hello.readUIntBE(at, lengthBytes));
  // Skip the session ID, cipher suites, compression methods and the length of the extensions.
  let at = skip(skip(skip(SESSION_ID_AT, 1), 2), 1) + 2;
  for (let end = skip(at + 2, 2); end <= hello.length; at = end, end = skip(at + 2, 2)) {
    if (hello.readUInt16BE(at) === SERVER_NAME.type) return hello.toString('latin1', at + SERVER_NAME.at, end);
  }
  return '';
}
