/**
 * Analyses the frames of a capture, and collects the data for the report. capture/dissect.ts extracts UDP datagrams and
 * TCP connections, and packet.ts and stream.ts decode them. The decoded messages update what is known about each ring
 * (gossip.ts), the findings and the traffic tables.
 */

import { REASON_SENTENCES } from '../../core/policy/reason.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { decodeKvPair } from '../../core/protocol/dskit-ring.ts';
import type { Keyring } from '../../core/protocol/encryption.ts';
import type { CodecFailure } from '../../core/protocol/reason.ts';
import { createDissector, type Datagram, type Dissector } from './capture/dissect.ts';
import type { CapturedFrame } from './capture/format.ts';
import type { CapturedConnection, ConnectionEnd } from './capture/tcp.ts';
import { Findings } from './findings.ts';
import { CapturedRings, createSender, NOBODY, type Sender } from './gossip.ts';
import { Merges } from './merges.ts';
import { isSurelyGossip, joinTexts, mayBeGossip, type PacketContent, packetText, readPacket } from './packet.ts';
import { type CaptureFinding, type FrameLine, type MessageCounts, timeText } from './report.ts';
import { CapturedExchange, CollectBudget, isGossip } from './stream.ts';
import { Traffic } from './traffic.ts';

export interface PortFilter {
  /** True for `--port any`. Gossip is then recognised by its content. */
  readonly any: boolean;
  matches(port: number): boolean;
  /** A description of the ports, for messages. */
  readonly text: string;
}

interface AnalysisOptions {
  readonly ports: PortFilter;
  readonly keyring: Keyring | undefined;
  /** Called with each finding as soon as it is proven. */
  onFinding(finding: CaptureFinding): void;
  /** Called for each packet and each finished exchange. Undefined if the caller does not need them. */
  readonly onFrame: ((line: FrameLine) => void) | undefined;
}

/** The frame in which a message or a problem was found. */
interface Origin {
  readonly sender: Sender;
  readonly source: string;
  readonly destination: string;
  /** The message counts of the flow that the frame belongs to. */
  readonly kinds: MessageCounts;
}

export class Analysis {
  readonly ports: PortFilter;
  readonly dissector: Dissector;
  readonly findings: Findings;
  readonly rings: CapturedRings;
  readonly traffic = new Traffic();
  readonly budget = new CollectBudget();
  /** The number of TCP exchanges with missing bytes (`gaps`), and of those that began before the capture (`midway`). */
  gaps = 0;
  midway = 0;
  /** The timestamps of the first and the last frame that has a timestamp. */
  firstMs: number | undefined;
  lastMs: number | undefined;
  readonly #merges: Merges;
  readonly keyring: Keyring | undefined;
  readonly #onFrame: AnalysisOptions['onFrame'];

  constructor({ ports, keyring, onFinding, onFrame }: AnalysisOptions) {
    this.ports = ports;
    this.keyring = keyring;
    this.#onFrame = onFrame;
    this.findings = new Findings(onFinding);
    this.#merges = new Merges(this.findings);
    this.rings = new CapturedRings(this.findings, this.#merges);
    this.dissector = createDissector({
      isGossipPort: ports.matches,
      datagram: (datagram) => this.#takeDatagram(datagram),
      connection: (connection) =>
        new CapturedExchange(connection, {
          rings: this.rings,
          keyring,
          budget: this.budget,
          onLabel: (dialler) => {
            if (this.#isGossipPort(connection.answerer.port)) this.#takeDialler(dialler, connection);
          },
          onEnd: (exchange, how) => this.#takeExchange(exchange, how),
        }),
    });
  }

  frame(frame: CapturedFrame): void {
    this.firstMs ??= frame.atMs;
    this.lastMs = frame.atMs ?? this.lastMs;
    this.dissector.frame(frame);
  }

  /**
   * Whether `port` is one of the configured gossip ports. Callers pass the destination port, because a client of an
   * unrelated service may happen to use a gossip port as its source port. If the destination is not a gossip port,
   * traffic counts as gossip only if its content looks like gossip.
   */
  #isGossipPort(port: number): boolean {
    return !this.ports.any && this.ports.matches(port);
  }

  #takeDialler(sender: Sender, { dialler, answerer }: CapturedConnection): void {
    this.rings.frame(sender);
    // When both ends of a connection are on one host, the source address does not show which member dialled.
    if (dialler.address === answerer.address) return;
    this.findings.sent(sender.name, formatEndpoint(answerer), sender.evidence('stream'));
  }

  #takeDatagram(datagram: Datagram): void {
    const { source: from, destination: to, payload, missing, number, atMs } = datagram;
    const packet = readPacket(payload, this.keyring, true, missing > 0);
    if (this.ports.any && from !== undefined && !isSurelyGossip(payload, packet)) return;
    const isOfMember = packet.malformed === undefined && mayBeGossip(payload, packet);
    if (!isOfMember && to !== undefined && !this.ports.matches(to.port)) return;
    const { label, encrypted } = packet;
    const sender = createSender({ from, label, transport: 'native', kind: 'packet', moment: datagram });
    const destination = to === undefined ? NOBODY : formatEndpoint(to);
    const protocol = from === undefined ? 'text' : 'udp';
    const route = { protocol, source: sender.name, destination, transport: 'native' } as const;
    const traffic = { label: isOfMember ? sender.label : undefined, bytes: payload.length + missing };
    const kinds = this.traffic.count({ ...route, ...traffic, encrypted, atMs }, sender.name);
    const origin = { sender, source: sender.name, destination, kinds };
    if (isOfMember) {
      this.rings.frame(sender);
      if (from !== undefined) this.findings.sent(sender.name, destination, sender.evidence('packet'));
    }
    // If the capture truncated a packet, only its label can be evaluated.
    if (missing === 0) this.#takePacket(origin, packet);
    else this.#addProblem(origin, 'cut', 'The packet is truncated: capture with tcpdump -s 0.');
    this.#onFrame?.({ frame: number, at: timeText(atMs), ...route, label: sender.label, text: packetText(packet) });
  }

  #takeExchange(exchange: CapturedExchange, how: ConnectionEnd): void {
    const { connection, header, bytes, missing, request, answer, moment } = exchange;
    // A health check connects and sends nothing.
    if (bytes === 0 && missing === 0) return;
    const whole = exchange.packet();
    const hasMessages = Object.keys({ ...request?.kinds, ...answer?.kinds }).length > 0;
    if (!this.#isGossipPort(connection.answerer.port)) {
      if (whole?.digestFits !== true && !hasMessages) return;
      this.#takeDialler(exchange.dialler(), connection);
    }
    if (connection.midway) this.midway++;
    if (missing > 0) this.gaps++;

    const packet = whole === undefined ? undefined : readPacket(whole.bytes, this.keyring, false);
    const sender = exchange.dialler();
    const source = connection.dialler.address;
    const destination = formatEndpoint(connection.answerer);
    const transport = header?.transport ?? (connection.midway ? 'midway' : 'unknown');
    const route = { protocol: 'tcp', source, destination, transport } as const;
    const hasLabel = header !== undefined && isGossip(header) && header.malformed === undefined;
    const label = hasLabel ? sender.label : undefined;
    const sides = [packet, request, answer].map((side) => side?.encrypted ?? 'no');
    const encrypted = sides.find((side) => side !== 'no') ?? 'no';
    const kinds = this.traffic.count({ ...route, label, bytes, encrypted, atMs: moment.atMs }, sender.name);

    const origin = { sender, source, destination, kinds };
    if (header?.malformed !== undefined) this.#addProblem(origin, header.malformed, REASON_SENTENCES[header.malformed]);
    if (packet !== undefined) this.#takePacket(origin, packet);
    if (whole?.digestFits === false) {
      this.#addProblem(
        origin,
        'digest',
        "The dskit packet's MD5 digest is wrong. Loki, Tempo and Mimir log a warning; Cortex drops the packet.",
      );
    }
    this.#takeSide(origin, request, missing);
    this.#takeSide({ ...origin, source: destination, destination: source }, answer, missing);
    if (answer?.hasPushPull === true) this.findings.answered(destination, exchange.answerer().evidence('answer'));
    this.#merges.exchanged([request, answer].flatMap((side) => side?.table() ?? []));
    if (this.#onFrame === undefined) return;

    const texts = packet === undefined ? [] : [packetText(packet)];
    texts.push(...(request?.texts ?? []), ...(answer?.texts ?? []).map((text) => `response: ${text}`));
    if (missing > 0) texts.push(`${missing} bytes are not in the capture`);
    this.#onFrame({
      frame: moment.number,
      at: timeText(moment.atMs),
      ...route,
      source: formatEndpoint(connection.dialler),
      label: sender.label,
      text: joinTexts(texts) || `${bytes} bytes, ${how}`,
    });
  }

  #takePacket(origin: Origin, { malformed, exploit, messages, failures }: PacketContent): void {
    const { sender, kinds } = origin;
    if (malformed !== undefined) this.#addProblem(origin, malformed, REASON_SENTENCES[malformed]);
    if (exploit !== undefined) this.#addProblem(origin, exploit, REASON_SENTENCES[exploit]);
    for (const message of messages) {
      kinds[message.type] = (kinds[message.type] ?? 0) + 1;
      this.rings.message(sender, message);
      // dskit's key-value pairs travel in user messages.
      const pair =
        message.type === 'user' && sender.source.transport === 'dskit' ? decodeKvPair(message.data) : undefined;
      if (pair?.ok === true) this.rings.pair(sender, pair.value);
    }
    for (const failure of failures) this.#addFailure(origin, failure);
  }

  #takeSide(origin: Origin, side: CapturedExchange['request'], missing: number): void {
    if (side === undefined) return;
    const { kinds } = origin;
    for (const [kind, count] of Object.entries(side.kinds)) kinds[kind] = (kinds[kind] ?? 0) + count;
    if (side.exploit !== undefined) this.#addProblem(origin, side.exploit, REASON_SENTENCES[side.exploit]);
    // A message that was truncated by the capture or by a peer is not reported as malformed.
    const { failure } = side;
    if (failure !== undefined && missing === 0 && failure.reason !== 'truncated') this.#addFailure(origin, failure);
  }

  #addFailure(origin: Origin, { reason, at }: CodecFailure): void {
    origin.kinds['unreadable'] = (origin.kinds['unreadable'] ?? 0) + 1;
    const sentence = `A message cannot be read (${reason} at byte ${at}); members log and drop it too.`;
    this.#addProblem(origin, reason, sentence);
  }

  #addProblem({ sender, source, destination }: Origin, reason: string, sentence: string): void {
    this.traffic.addProblem(reason, sentence, source, destination, sender.evidence(reason));
  }
}
