/** Hex text as tools print it and as people save it; and text that must not become packets. */

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import * as fc from 'fast-check';
import t from 'tap';
import { placeText } from '../../../../src/commands/inspect/capture/format.ts';
import { HEX_LINE_MAX_CHARS } from '../../../../src/commands/inspect/capture/hex/lines.ts';
import { LINK } from '../../../../src/commands/inspect/capture/link.ts';
import { RECORD_MAX_BYTES } from '../../../../src/commands/inspect/capture/pcap.ts';
import { addCrc, encodeCompound } from '../../../../src/core/protocol/packet.ts';
import { matches } from '../../../matches.ts';
import { chunked, PROPERTY } from '../../../property.ts';
import { alive, datagram, dskitPacket, labelled, ping, pushPull } from '../kit.ts';
import { ethernet, ip4, ip6, pcap, readAll, udp } from './build.ts';

const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex');
const read = (text: string | Buffer) => readAll([Buffer.from(text)]);
const wrapped = (digits: string, width: number) => digits.replace(new RegExp(`.{${width}}(?!$)`, 'g'), '$&\n');
const noise = (seed: number) => createHash('sha512').update(String(seed)).digest('hex');

/** The packets, then the reasons of all that was not read. */
function found(text: string | Buffer): string[] {
  const { frames, failure, skipped } = read(text);
  const failures = failure === undefined ? skipped.map(({ first }) => first) : [failure];
  return [...frames.map(({ bytes }) => hex(bytes)), ...failures.map((one) => `${one.reason} at ${placeText(one)}`)];
}

/** Its name makes rows repeat, and puts text beside them that looks like digits. */
const PACKET = labelled('blue', alive(`${'x'.repeat(56)} ab`, '10.0.0.1'));
const HEX = hex(PACKET);
const FRAME = hex(datagram('10.0.0.1', '10.0.0.2', PACKET).bytes);
const PING = hex(ping(1));
const DUMPS = new Map(
  readFileSync(new URL('../../../fixtures/hex-dumps.txt', import.meta.url), 'utf8')
    .split(/^\$ /m)
    .slice(1)
    .map((part) => [part.slice(0, part.indexOf('\n')), part.slice(part.indexOf('\n') + 1)]),
);
const dump = (command: string) => DUMPS.get(command) ?? '';
const TCPDUMP = dump('tcpdump -nr packet.pcap -x 2>&1');
const IP = FRAME.slice(28);

const SAVED: Readonly<Record<string, (text: string) => string | Buffer>> = {
  'as printed': (text) => text,
  'with CR LF and a byte-order mark': (text) => `\ufeff${text.replaceAll('\n', '\r\n')}`,
  'with CR, and none at the end': (text) => text.trimEnd().replaceAll('\n', '\r'),
  'as UTF-16': (text) => Buffer.from(`\ufeff${text}数据包一\n`.replaceAll('\n', '\r\n'), 'utf16le'),
  'as big-endian UTF-16': (text) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
  'in a legacy code page': (text) => Buffer.from(`Für Zoë:\n${text}`, 'latin1'),
  'with no-break spaces': (text) => text.replaceAll(' ', '\xa0'),
  'in a quoted reply': (text) => `\`\`\`\n${text}\`\`\``.replace(/^/gm, '> '),
  'with blank lines': (text) => text.replaceAll('\n', '\n\n'),
  'with a NUL': (text) => `a log\0\n${text}`,
  'in colour': (text) => text.replace(/.+/g, '\x1b[32m$&\x1b[0m'),
};

t.test('what a tool prints of one packet is that packet, however it is saved', async (t) => {
  for (const [command, text] of DUMPS) {
    const expected = text === TCPDUMP ? IP : /-XX|-P|delimit/.test(command) ? FRAME : HEX;
    for (const [how, save] of Object.entries(SAVED)) t.strictSame(found(save(text)), [expected], `${command}, ${how}`);
    t.strictSame(found(text + text), [expected, expected], `${command}, twice`);
  }
});

t.test('digits may be parted in any way, and stand among other words', async (t) => {
  const parted = ['$& ', '$&:', '$&-', '0x$&, ', '\\x$&'].map((form) => HEX.replace(/../g, form));
  const others = [
    HEX.toUpperCase(),
    `0x${HEX}`,
    `|0   |${HEX.replace(/../g, '$&|')}`,
    `    Data: ${HEX.slice(0, 72)}…\n${HEX}`,
    `“${HEX}”`,
    `${HEX} # alive`,
    `# a comment\n${HEX}`,
    HEX.replace(/.{4}/g, '$& '),
    `level=debug packet=${HEX} peer=x`,
    wrapped(`payload: ${HEX}`, 71),
    `payload: ${parted[0]}`,
    `  "udp.payload": "${HEX}",\n  "data.data": "${HEX}"`,
    dump('xxd packet').replace(/ +/g, ' '),
    dump('xxd packet').replace('blue', 'XXXX'),
    `   00 01 02 03 04 05 06 07 08 09 0A 0B 0C 0D 0E 0F\n\n${dump('hexdump -C packet')}`,
  ];
  for (const text of [...parted, ...others]) t.strictSame(found(text), [HEX], text.slice(0, 30));
});

t.test('a packet on each line stays apart from the next, also one that shows no end', async (t) => {
  const packets = [
    PING,
    PING,
    `01${noise(1)}`,
    `01${noise(2)}`,
    HEX,
    `f404626c756501${noise(3)}`,
    FRAME,
    'f400',
    '07010000',
    '080a0472696e67',
  ];
  t.strictSame(found(packets.join('\n')), packets);
  t.strictSame(found(packets.map((digits) => wrapped(digits, 60)).join('\n')), packets, 'wrapped');
});

t.test('log lines and the reassembled data of tshark are no packets', async (t) => {
  t.strictSame(found(`${TCPDUMP.replace('\t0x0020', '1 packet captured\n$&')}^C\n0 packets dropped by kernel`), [IP]);
  t.strictSame(found(TCPDUMP.replace(/^/gm, '2026-11-22T14:00:00.1Z ')), [IP], 'behind the times of a log');
  const frame = dump('tshark -r packet.pcap --hexdump delimit');
  t.strictSame(found(`Frame (9 bytes):\n${frame}Reassembled TCP (9 bytes):\n${dump('hexdump -C packet')}${frame}`), [
    FRAME,
    FRAME,
  ]);
  t.equal(read(dump('tcpdump -nr packet.pcap -tt -evv -XX -#')).frames[0]?.atMs, Date.parse('2026-11-22T14:00:00Z'));
});

t.test('the bytes tell which header they start with', async (t) => {
  const v4 = ip4('10.0.0.1', '10.0.0.2', 17, udp(7946, 7946, PACKET));
  const v6 = ip6('fd77::1', 'fd77::2', 17, udp(7946, 7946, PACKET));
  const cases: readonly [string, number][] = [
    [HEX, LINK.gossip],
    [hex(v4), LINK.raw],
    [hex(v6), LINK.raw],
    [hex(v4).slice(0, 60), LINK.raw],
    [hex(ethernet(0x86dd, v6)), LINK.ethernet],
    [hex(ethernet(0x0800, v4, [0x88a8, 0x8100])), LINK.ethernet],
    [`${'00'.repeat(14)}0800${IP}`, LINK.cooked],
    [`0800${'00'.repeat(18)}${IP}`, LINK.cooked2],
    [`02000000${IP}`, LINK.null],
    [`0180c2000000${noise(1)}`, LINK.ethernet],
  ];
  for (const [digits, linkType] of cases) matches(t, read(digits).frames, [{ linkType }], digits.slice(0, 40));
});

t.test('what is no packet is named for what it is', async (t) => {
  const file = pcap([{ bytes: PACKET }]);
  const rows = Array.from(
    { length: RECORD_MAX_BYTES / 1_024 + 1 },
    (_, i) => `${(i * 1_024).toString(16).padStart(8, '0')}: ${'ff'.repeat(1_024)}`,
  );
  const cases: readonly [string | Buffer, string][] = [
    ['# nothing\nhello world\n', 'no_hex at byte 0'],
    [TCPDUMP.replace(/\t.*\n/g, ''), 'summaries_only at byte 0'],
    [file.toString('base64'), 'base64 at byte 0'],
    [wrapped(hex(file), 60), 'hex_of_file at line 1'],
    [Buffer.concat([Buffer.from('listening on eth0\n'), file]), 'log_in_pcap at byte 18'],
    [`${'a.pcap'.padEnd(257, '\0')}ustar\0\0\0`, 'tar at byte 0'],
    [Buffer.concat([pcap([]), Buffer.from('0 packets captured\n')]), 'log_in_pcap at byte 24'],
    [`commit 0803${noise(1).slice(0, 36)}`, 'no_hex at byte 0'],
    [`  "frame_raw": [\n  "${FRAME}",`, 'hex_of_fields at line 1'],
    ['SQLite format 3\0\x10\0', 'not_a_capture at byte 0'],
    [Buffer.from(HEX, 'utf16le'), 'not_a_capture at byte 0'],
    [Buffer.from(dump('xxd packet').replaceAll(' ', '\xa0'), 'latin1'), 'not_utf8 at byte 0'],
    ['PK\x03\x04', 'zip at byte 0'],
    [Buffer.from(`\ufeff${file.toString('latin1')}`, 'utf16le'), 'pcap_as_text at byte 0'],
    [noise(1), 'hex_unknown at line 1'],
    [`\n${HEX.slice(0, -8)}`, 'hex_cut at line 2'],
    ['f40a626c7565', 'hex_cut at line 1'],
    [hex(addCrc(ping(1))).slice(0, -2), 'hex_cut at line 1'],
    [HEX.slice(0, -1), 'hex_odd at line 1'],
    [HEX.replace('0', 'O'), 'hex_line at line 1'],
    [`${HEX.slice(0, 60)}…`, 'hex_line at line 1'],
    [TCPDUMP.replace('7878', '78z8'), 'hex_line at line 7'],
    [dump('xxd packet').replace('7878', '78z8'), 'hex_line at line 3'],
    [TCPDUMP.replace(/\t0x0010.*\n/, ''), 'hex_offset at line 4'],
    [`${HEX.slice(0, 32)}\n*`, 'hex_repeat at line 2'],
    ['0000000  12 120 108   7', 'hex_octal at line 1'],
    ['00000000: 00001100 01111000 01101100 10100010 10110011 00000111  .xl...', 'hex_bits at line 1'],
    ['0000000 005364 062564', 'hex_octal at line 1'],
    ['00000000  00 01\n00000002  02\n00000003  03 04', 'hex_of_stream at line 3'],
    ...[hex(pushPull([])), `02${HEX}`, `0a00000040${noise(1)}`, hex(dskitPacket('10.0.0.1:7946', PACKET))].map(
      (digits): [string, string] => [digits, 'hex_of_stream at line 1'],
    ),
    ['a'.repeat(HEX_LINE_MAX_CHARS + 1), 'hex_length at line 1'],
    [rows.join('\n'), 'hex_length at line 257'],
    [wrapped('ff'.repeat(RECORD_MAX_BYTES + 1), 2_048), 'hex_length at line 257'],
  ];
  for (const [text, reason] of cases) t.strictSame(found(text), [reason], reason);
});

t.test('packets are read beside what is left out', async (t) => {
  t.strictSame(found(`${noise(1).slice(0, 80)}\n${PING}`), [PING, 'hex_unknown at line 1']);
  t.strictSame(found(`${HEX.slice(0, -4)}\n${PING}`), [PING, 'hex_cut at line 1']);
  t.strictSame(found(`\t0x0060:  5673 6ea6\n${TCPDUMP}`), [IP, 'hex_offset at line 1']);
  t.strictSame(found(`${TCPDUMP}${HEX}z\n`), [IP, 'hex_line at line 13']);
});

t.test('property: packets come out as they went in, at any width and in any chunking', async (t) => {
  const names = fc.array(fc.string({ minLength: 1 }), { minLength: 1, maxLength: 4 });
  const packet = fc.tuple(fc.constantFrom('', 'a', 'blue'), names, fc.boolean()).map(([label, list, hasCrc]) => {
    const body = encodeCompound(list.map((name) => alive(name, '10.0.0.1')));
    return hex(labelled(label, hasCrc ? addCrc(body) : body));
  });
  await t.resolves(
    fc.assert(
      fc.property(
        fc.array(packet, { minLength: 1, maxLength: 4 }),
        fc.integer({ min: 16, max: 200 }),
        fc.array(fc.nat(1_000)),
        (list, width, cuts) => {
          const text = list.map((digits) => wrapped(digits, width)).join('\r\n');
          return (
            readAll(chunked(Buffer.from(`\ufeff${text}`, 'utf16le'), cuts))
              .frames.map(({ bytes }) => hex(bytes))
              .join() === list.join()
          );
        },
      ),
      PROPERTY,
    ),
  );
});

t.test('property: any text gives frames or a reason', async (t) => {
  const word = fc.constantFrom(
    '0',
    'f4',
    ' ',
    '  ',
    ':',
    '0x',
    '\n',
    '00000000',
    '00000010',
    '*',
    '#',
    'z',
    '|',
    '\t',
    PING,
  );
  await t.resolves(
    fc.assert(
      fc.property(fc.array(word, { maxLength: 40 }), (words) => found(words.join('')).length > 0),
      PROPERTY,
    ),
  );
});
