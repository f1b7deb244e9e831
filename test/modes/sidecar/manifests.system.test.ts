/** `ringfence inject` as a process. */
import { spawnSync } from 'node:child_process';
import t from 'tap';
import { stringify } from 'yaml';
import { INPUT_MAX_MIB } from '../../../src/commands/cli/sidecar/files.ts';
import { DIST } from '../../commands/cli/fence-process.ts';
import { containing, matches } from '../../matches.ts';
import { kinds, member, OPTIONS, objectsOf, podOf, rewrite, service, workload } from './pods.ts';

function inject(input: string | Buffer, ...args: string[]): { status: number | null; stdout: Buffer; stderr: string } {
  const { status, stdout, stderr } = spawnSync(process.execPath, [DIST, 'inject', ...args], { input });
  return { status, stdout, stderr: String(stderr) };
}

t.test('the command keeps the encoding, and reports on standard error', async (t) => {
  for (const encoding of ['utf8', 'utf16le'] as const) {
    const input = Buffer.from(`\ufeff# é\n${stringify(workload())}`.replaceAll('\n', '\r\n'), encoding);
    const { stdout, stderr } = inject(input, '--set', 'stage=auto');
    matches(
      t,
      stderr,
      /^injected +Deployment one: ring tempo.NAMESPACE, port 7946, .*stage auto\n.*Pod Security.*--image/s,
    );
    matches(t, stdout.toString(encoding), containing('name: ringfence-rules\r\n'));
    t.strictSame(inject(stdout, '--uninject').stdout, input);
  }
});

t.test('an update without flags keeps the image and a plain container', async (t) => {
  const { text } = rewrite([workload()], { plainContainer: true });
  t.equal(String(inject(text).stdout), text);
  t.equal(String(inject(text, '--image', 'new:2').stdout), text.replaceAll(OPTIONS.image, 'new:2'));
});

t.test('--net-admin lasts through later runs, until --uninject', async (t) => {
  const run = (text: string, ...flags: string[]): string => String(inject(text, ...flags).stdout);
  const capabilitiesOf = (text: string): string[] =>
    podOf(objectsOf(text)[0]).spec.initContainers[1].securityContext.capabilities.add;
  const original = stringify(workload());
  const byDefault = run(original);
  t.strictSame(capabilitiesOf(byDefault), ['NET_RAW']);
  const withNetAdmin = run(byDefault, '--net-admin');
  t.strictSame(capabilitiesOf(withNetAdmin), ['NET_ADMIN', 'NET_RAW']);
  t.equal(run(withNetAdmin), withNetAdmin);
  t.equal(run(withNetAdmin, '--uninject'), original);
});

t.test('the command joins files, and prints no manifest when it fails', async (t) => {
  const unfit = stringify(workload(member({}, { hostNetwork: true }), 'DaemonSet', { name: '\x1b[2J' }));
  const file = `${t.testdir({ 'a.json': JSON.stringify(workload()) + JSON.stringify(service()) })}/a.json`;
  const skipped = inject(unfit, file, '-', '--unfit', 'skip');
  t.strictSame(kinds(String(skipped.stdout)), ['Deployment', 'Service', 'DaemonSet']);
  matches(t, skipped, { status: 0, stderr: /^SKIPPED +DaemonSet \?\[2J uses hostNetwork/m });
  const cases: [string | Buffer, string[], number, RegExp][] = [
    [unfit, [file, '-'], 1, /^REFUSED .*--unfit skip/s],
    ['', [], 1, /the input is empty/],
    ['', [file, 'missing.yaml'], 1, /missing.yaml: cannot be read: no such file/],
    [Buffer.alloc(INPUT_MAX_MIB * 2 ** 20 + 1), [], 1, /more than 32 MiB/],
    ['', ['--set', 'stage=strict'], 64, /--set stage must be one of/],
    ['', ['--image', 'ringfence:'], 64, /Specify an image/],
  ];
  for (const [input, args, status, stderr] of cases)
    matches(t, inject(input, ...args), { status, stderr, stdout: { length: 0 } });
});
