/** The types shared by the readers of all capture formats: their interface, frames and failures. */

/**
 * In a capture given as hex text, the reader skips any block of hex digits that is not a packet. One `SkippedBlock`
 * counts all the blocks that were skipped for the same reason.
 */
export interface SkippedBlock {
  readonly first: CaptureFailure;
  readonly count: number;
}

export interface CapturedFrame {
  /** The frame's number, counted from 1 as in Wireshark and tcpdump. */
  readonly number: number;
  /** Milliseconds since the epoch, with a fraction. Undefined if the capture has no timestamps. */
  readonly atMs: number | undefined;
  /** The link-layer header type (see link.ts). */
  readonly linkType: number;
  /** The captured bytes, as a view that is valid until the callback returns. */
  readonly bytes: Uint8Array;
  /** The frame's length on the wire. It exceeds `bytes.length` if the snapshot length truncated the frame. */
  readonly wireBytes: number;
}

export type OnFrame = (frame: CapturedFrame) => void;

/** Why a capture cannot be read any further. */
export interface CaptureFailure {
  readonly reason: CaptureReason;
  /** Offset in the file of the record, block or line. */
  readonly at: number;
  /** The 1-based line number, for hex text. */
  readonly line?: number;
}

export type CaptureReason = keyof typeof CAPTURE_SENTENCES;

export const CAPTURE_SENTENCES = {
  empty: 'it is empty',
  not_a_capture:
    'neither pcap, pcapng nor hex text: take a capture with tcpdump -w FILE, or pipe one raw packet in with xxd. Save hex text as UTF-8',
  zip: 'a zip archive: unpack it, or pipe it in with unzip -p',
  zstd: 'compressed with zstd: unpack it, or pipe it in with zstd -dc',
  xz: 'compressed with xz: unpack it, or pipe it in with xz -dc',
  bzip2: 'compressed with bzip2: unpack it, or pipe it in with bzip2 -dc',
  lz4: 'compressed with lz4: unpack it, or pipe it in with lz4 -dc',
  tar: 'a tar archive: unpack it, or pipe it in with tar -xOf',
  other_format: 'a capture in another format: convert it with editcap -F pcapng',
  pcap_as_text:
    "a pcap file that was corrupted by being saved as text (for example by PowerShell's >): capture with tcpdump -w FILE and copy the file",
  log_in_pcap:
    'a pcap file mixed with log lines: capture again without 2>&1, and without the -t flag of kubectl, docker or ssh',
  version_unknown: 'a pcap file of an unknown version',
  record_length:
    'a pcap record claims more bytes than any capture holds: the file is damaged. Copy it again, without the -t flag of kubectl, docker or ssh',
  block_length: 'a pcapng block has an impossible length',
  byte_order: 'a pcapng section has no byte-order mark',
  interface_unknown: 'a pcapng packet refers to an undefined interface',
  interfaces_limit: 'a pcapng section has too many interfaces',
  no_hex:
    'text that contains no hex dump of a packet: take a capture with tcpdump -w FILE, or print the packets with tcpdump -x',
  app_log:
    'a log, not a capture: look up memberlist\'s lines in docs/oncall/messages.md. To find merged or split rings, run "ringfence check" on Kubernetes, or take a capture with tcpdump -w FILE',
  member_list:
    'a member list, not a capture: on Kubernetes, "ringfence check" compares member lists with the pods to find merged or split rings. Elsewhere, take a capture with tcpdump -w FILE. docs/oncall/messages.md explains the app\'s log messages',
  summaries_only:
    "packet summaries that do not include the packets' bytes: run tcpdump or tshark with -w FILE, or with -x",
  base64: 'base64, not hex: if it is a capture, decode it with base64 -d. If it is one packet, use base64 -d | xxd',
  not_utf8: 'neither a capture nor UTF-8 text: take a capture with tcpdump -w FILE, or save hex text as UTF-8',
  hex_line: 'hex with other characters among its digits: copy the line again',
  hex_odd: 'a packet with an odd number of hex digits: copy it again',
  hex_offset: 'a hex dump row whose offset does not continue from the previous row: copy the whole dump of each packet',
  hex_repeat:
    'a dump in which * replaces repeated rows. It has no offsets, so the number of rows is unknown: run od with -v',
  hex_octal: 'a dump in octal or decimal: run od with -Ax -tx1',
  hex_bits: 'a dump in bits: run xxd without -b',
  hex_cut: 'a truncated or altered gossip packet: copy all of its bytes',
  hex_of_file:
    'hex of a whole capture file: convert it back with xxd -r (for bare digits, xxd -r -p), and pass the result',
  hex_of_fields:
    'JSON output from tshark, with separate hex for each field: pass the capture file, or print it as plain text with tshark -x',
  hex_of_stream:
    'the payload of a TCP connection without the packet headers: pass the capture file, or print it with tshark -x',
  hex_unknown:
    'hex that is neither a network frame nor a gossip packet: copy a whole frame or a UDP payload, byte by byte',
  hex_length: 'a line or a frame of hex text is too long',
} as const;

/** A reader for one format, which consumes bytes from a queue. */
export interface FormatReader {
  /** Reads one record. Returns true on success, and false if the queue does not hold a complete record yet. */
  step(): boolean | CaptureFailure;
  /**
   * Called at the end of the file. Reads any data that `step` was holding back in case more followed, such as the last
   * packet of a hex dump.
   */
  end?(): CaptureFailure | undefined;
  /** Explains why the data so far has no frames. */
  whyNoFrames?(): CaptureFailure;
  skipped?(): readonly SkippedBlock[];
}

/** The position of a failure, for messages. */
export function placeText({ at, line }: CaptureFailure): string {
  return line === undefined ? `byte ${at}` : `line ${line}`;
}
