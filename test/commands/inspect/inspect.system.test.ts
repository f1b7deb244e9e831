/** `ringfence inspect` as users call it: files, pipes, FIFOs, signals, exit codes. */

import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, createWriteStream, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import t from 'tap';
import type { Report } from '../../../src/commands/inspect/report.ts';
import { Progress } from '../../../src/commands/inspect/terminal/progress.ts';
import { createKeyring, sealPacket } from '../../../src/core/protocol/encryption.ts';
import { containing, lacks, matches } from '../../matches.ts';
import { PATIENCE_MS } from '../../proxy/sockets.ts';
import { DIST, eventually, ringfence, start } from '../cli/fence-process.ts';
import { alive, capture, datagram, labelled } from './kit.ts';

const [A, B] = ['10.0.0.1', '10.0.0.2'];
const MERGE = capture(
  datagram(A, B, labelled('blue', alive('x', A))),
  datagram(B, A, labelled('green', alive('x', A))),
);
const FINDING = /^! frames with label "blue" and label "green" report that x at\s+10\.0\.0\.1:7946\s+is\s+alive/m;

t.test('people get a line for each frame, tables and findings', async (t) => {
  const file = join(t.testdir({ 'a.pcap': MERGE }), 'a.pcap');
  const { code, stdout, stderr } = await ringfence(['inspect', file, '--frames']);
  t.strictSame([code, stderr], [0, '']);
  const lines = stdout.split('\n');
  t.equal(
    lines[0],
    '#1 14:00:00.000 udp native 10.0.0.1:7946 > 10.0.0.2:7946 [blue] alive x 10.0.0.1:7946 incarnation 1',
  );
  t.equal(lines[2], 'Findings (3)');
  matches(
    t,
    stdout.replace(/\s+/g, ' '),
    containing(
      `pcap, 2 frames, ${MERGE.length - 24 - 32} bytes 2026-11-22 14:00:00.000 to 2026-11-22 14:00:00.001 UTC`,
    ),
  );
  for (const title of ['Labels (2)', 'Flows (2)', 'Members (2)', 'Findings (3)']) t.ok(lines.includes(title), title);
  t.notOk(lines.includes('Keys (0)'), 'no empty tables');
  matches(t, stdout, new RegExp(FINDING.source.replace('^', '^ {2}'), 'm'));
  matches(t, stdout, /^ {6}frame 1, 14:00:00\.000: alive from 10\.0\.0\.1:7946 with label "blue"$/m);
});

t.test('--json gives one document, here from standard input', async (t) => {
  const { stdout, status } = spawnSync(
    process.execPath,
    [DIST, 'inspect', '-', '--json', '--frames', '--label', 'blue'],
    { input: MERGE, timeout: PATIENCE_MS },
  );
  t.equal(status, 0);
  const report = JSON.parse(stdout.toString()) as Report & { frames: readonly unknown[]; framesLeftOut: number };
  t.strictSame(Object.keys(report), [
    'version',
    'capture',
    'labels',
    'flows',
    'members',
    'keys',
    'instances',
    'findings',
    'observations',
    'problems',
    'frames',
    'framesLeftOut',
  ]);
  matches(t, report, {
    version: 1,
    labels: [{ label: 'blue' }],
    members: [{ name: 'x', label: 'blue' }],
    framesLeftOut: 0,
  });
  t.strictSame([report.members.length, report.frames.length], [1, 1], 'only that label');
});

t.test('what cannot be read ends with 1, what was read is shown', async (t) => {
  const dir = t.testdir({
    'empty.pcap': '',
    'image.png': '\x89PNG\r\n',
    'note.txt': `${Buffer.from(alive('x', A)).toString('hex')}\n0000: zz\n`,
    'letter.txt': 'hello\n',
    'broken.pcap': Buffer.concat([MERGE, Buffer.alloc(16, 255)]),
  });
  const cases: readonly [string, RegExp][] = [
    [join(dir, 'nothing'), /^ringfence: .*nothing: no such file\n$/],
    [dir, /: it is a directory\n$/],
    [join(dir, 'empty.pcap'), /empty\.pcap: it is empty\n$/],
    [join(dir, 'image.png'), /image\.png: neither pcap, pcapng nor hex text: take a capture/],
    [join(dir, 'note.txt'), /note\.txt at line 2: hex with other characters/],
    [join(dir, 'letter.txt'), /letter\.txt: text that contains no hex dump/],
    [join(dir, 'broken.pcap'), new RegExp(`broken\\.pcap at byte ${MERGE.length}: a pcap record claims more bytes`)],
  ];
  for (const [file, why] of cases) {
    const { code, stdout, stderr } = await ringfence(['inspect', file]);
    t.equal(code, 1, file);
    matches(t, stderr, why);
    t.equal(stdout.includes('Flows'), /note|broken/.test(file), 'what was read is shown');
  }
});

t.test('wrong usage ends with 64', async (t) => {
  const wrong: readonly [readonly string[], RegExp][] = [
    [['inspect'], /missing required argument 'file'/],
    [['inspect', 'a', 'b'], /too many arguments/],
    [['inspect', 'a', '--port', 'gossip'], /^ringfence: --port: not a port number: gossip\n$/],
    [['inspect', 'a', '--nope'], /unknown option/],
  ];
  for (const [args, why] of wrong) matches(t, await ringfence(args), { code: 64, stderr: why }, args.join(' '));
});

t.test('--key-file decrypts encrypted gossip; a bad file is refused', async (t) => {
  const key = Buffer.alloc(32, 7);
  const packet = labelled('blue', sealPacket(createKeyring([key]), alive('x', A), Buffer.from('blue'), 1, 0));
  const dir = t.testdir({
    'a.pcap': capture(datagram(A, B, packet)),
    good: `${key.toString('base64')}\n`,
    bad: 'secret words\n',
  });
  const [file, good, bad] = [join(dir, 'a.pcap'), join(dir, 'good'), join(dir, 'bad')];
  matches(t, await ringfence(['inspect', file]), {
    code: 0,
    stdout: /1 frames are encrypted and no key decrypts them/,
  });
  matches(t, await ringfence(['inspect', file, '--key-file', good]), {
    code: 0,
    stdout: /^ {2}x +10\.0\.0\.1 +7946 +alive/m,
  });
  const refused = await ringfence(['inspect', file, '--key-file', bad]);
  matches(t, refused, { code: 1, stdout: '', stderr: /^ringfence: .*bad: / });
  lacks(t, refused.stderr, /secret/, 'nothing of the file is shown');
});

t.test('a FIFO: findings come as they are proven, and the end of the writer ends it', async (t) => {
  const fifo = join(t.testdir({}), 'fifo');
  t.equal(spawnSync('mkfifo', [fifo]).status, 0);
  const reading = start(['inspect', fifo, '--follow']);
  const writer = createWriteStream(fifo);
  writer.write(MERGE);
  await eventually('the finding', async () => FINDING.test(reading.output()));
  lacks(t, reading.output(), /Findings/, 'the summary comes last');
  writer.end();
  const { code, stdout } = await reading.finished;
  t.equal(code, 0);
  matches(t, stdout, /Findings \(3\)/);
});

t.test('SIGINT ends with the summary: a pipe, a FIFO without a writer, a file that grows', async (t) => {
  const dir = t.testdir({ 'a.pcap': MERGE.subarray(0, -4) });
  const [fifo, file] = [join(dir, 'fifo'), join(dir, 'a.pcap')];
  t.equal(spawnSync('mkfifo', [fifo]).status, 0);
  const growing = start(['inspect', file, '--follow', '--json']);
  await eventually('it has read what is there', async () => positionIn(growing.child.pid, file) === MERGE.length - 4);
  appendFileSync(file, MERGE.subarray(-4));
  await eventually('the finding', async () => growing.output().includes('"type":"finding"'));
  growing.child.kill('SIGINT');
  const { code, stdout } = await growing.finished;
  t.equal(code, 0);
  const types = stdout
    .trim()
    .split('\n')
    .map((line) => (JSON.parse(line) as { type: string }).type);
  t.strictSame(types, ['finding', 'finding', 'finding', 'report']);

  const piped = spawn(process.execPath, [DIST, 'inspect', '-', '--follow'], { stdio: ['pipe', 'pipe', 'inherit'] });
  let output = '';
  piped.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text;
  });
  piped.stdin.write(MERGE);
  await eventually('the finding', async () => FINDING.test(output));
  piped.kill('SIGINT');
  t.strictSame((await once(piped, 'close'))[0], 0);
  matches(t, output, /Findings \(3\)/);

  const waiting = start(['inspect', fifo, '--follow']);
  await eventually('it waits for a writer', async () => waitsForWriter(waiting.child.pid));
  waiting.child.kill('SIGTERM');
  matches(t, await waiting.finished, { code: 1, stderr: /it is empty/ }, 'nothing was read');
});

/** How far it has read `file`. */
function positionIn(pid: number | undefined, file: string): number | undefined {
  const fd = readdirSync(`/proc/${pid}/fd`).find((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`) === file);
  return fd === undefined
    ? undefined
    : Number(/^pos:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/fdinfo/${fd}`, 'utf8'))?.[1]);
}

/** Whether one of its threads waits for a writer: by then it listens to signals. */
function waitsForWriter(pid: number | undefined): boolean {
  const tasks = readdirSync(`/proc/${pid}/task`);
  return tasks.some((task) => readFileSync(`/proc/${pid}/task/${task}/wchan`, 'utf8') === 'wait_for_partner');
}

t.test('a reader that goes away ends it', async (t) => {
  const many = capture(Array.from({ length: 5_000 }, () => datagram(A, B, labelled('blue', alive('x', A)))));
  const file = join(t.testdir({ 'a.pcap': many }), 'a.pcap');
  const { status, stdout } = spawnSync(
    'sh',
    ['-c', `'${process.execPath}' '${DIST}' inspect '${file}' -v | head -n 1`],
    { timeout: PATIENCE_MS },
  );
  t.equal(status, 0);
  matches(t, stdout.toString(), /^#1 /);
});

t.test('gzip is read; of a file that is cut short, what is there', async (t) => {
  const whole = gzipSync(MERGE);
  const dir = t.testdir({ whole, cut: whole.subarray(0, -8) });
  matches(t, await ringfence(['inspect', join(dir, 'whole')]), { code: 0, stdout: /^Findings \(3\)/ });
  matches(t, await ringfence(['inspect', join(dir, 'cut')]), {
    code: 1,
    stdout: /^Findings \(3\)/,
    stderr: /gzip data is truncated/,
  });
});

t.test('progress shows on a terminal alone, after a while, and is erased', async (t) => {
  const written = (isTTY: boolean, stepMs: number) => {
    const texts: string[] = [];
    let nowMs = 0;
    const progress = new Progress({ isTTY, write: (text) => texts.push(text) }, () => nowMs);
    for (let i = 0; i < 3; i++) {
      nowMs += stepMs;
      progress.advance(1e6, 4e6);
    }
    progress.clear();
    return texts;
  };
  t.strictSame(written(true, 300), [
    '\r\x1b[Kread 2.0 MB of 4.0 MB (50%); press Ctrl-C for a partial report',
    '\r\x1b[K',
  ]);
  t.strictSame([written(false, 300), written(true, 10)], [[], []]);
});
