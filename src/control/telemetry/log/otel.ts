/**
 * Formats a log line for OpenTelemetry, as one LogsData in OTLP's JSON encoding. A collector can read this format
 * without parsing rules. If OpenTelemetry's semantic conventions define a name for a field, the field uses that name.
 * Other fields get the prefix `ringfence.`.
 */
import { VERSION } from '../../../base/process/version.ts';
import type { LogRecord } from './record.ts';

type Attributes = Readonly<Record<string, unknown>>;

/** The OpenTelemetry severity number of each level: the lowest of that level's range in the log data model. */
const SEVERITY: Readonly<Record<LogRecord['level'], number>> = { debug: 5, info: 9, warn: 13, error: 17 };

/** `nodeName` is the Kubernetes node of a gateway. */
export function otelLine({ time, level, msg, ...fields }: LogRecord, nodeName: string | undefined): string {
  const resource = keyValues({
    'service.name': 'ringfence',
    'service.version': VERSION,
    'k8s.node.name': nodeName,
  });
  const record = {
    timeUnixNano: `${Date.parse(time)}000000`,
    severityNumber: SEVERITY[level],
    severityText: level.toUpperCase(),
    body: anyValue(msg),
    attributes: Object.entries(fields).flatMap(([key, value]) => keyValues(attributesOf(key, value))),
  };
  const scopeLogs = [{ scope: { name: 'ringfence' }, logRecords: [record] }];
  return `${JSON.stringify({ resourceLogs: [{ resource: { attributes: resource }, scopeLogs }] })}\n`;
}

function attributesOf(key: string, value: unknown): Attributes {
  switch (key) {
    case 'peer':
      return peerAttributes(String(value));
    case 'direction':
      return { 'network.io.direction': value === 'inbound' ? 'receive' : 'transmit' };
    case 'code':
      return { 'error.type': value };
    case 'error':
      return { 'exception.message': String(value).split('\n', 1)[0], 'exception.stacktrace': value };
    case 'pid':
      return { 'process.pid': value };
    case 'node':
      return { 'process.runtime.version': value };
    default:
      return { [`ringfence.${key.replace(/[A-Z]/g, '_$&').toLowerCase()}`]: value };
  }
}

/** `peer` is an address, with or without a port. */
function peerAttributes(peer: string): Attributes {
  const [, v6, v4, port] = /^(?:\[(.+)\]|([^:]+)):(\d+)$/.exec(peer) ?? [];
  return { 'network.peer.address': v6 ?? v4 ?? peer, 'network.peer.port': port === undefined ? port : Number(port) };
}

function keyValues(attributes: object): object[] {
  return Object.entries(attributes).flatMap(([key, value]) =>
    value === undefined || value === null ? [] : { key, value: anyValue(value) },
  );
}

function anyValue(value: unknown): object {
  if (typeof value === 'string') return { stringValue: value };
  if (typeof value === 'boolean') return { boolValue: value };
  // OTLP encodes 64-bit integers as strings.
  if (typeof value === 'number') return Number.isSafeInteger(value) ? { intValue: `${value}` } : { doubleValue: value };
  if (Array.isArray(value)) return { arrayValue: { values: value.map(anyValue) } };
  return typeof value === 'object' && value !== null ? { kvlistValue: { values: keyValues(value) } } : {};
}
