/** Tests of everything that makes system calls through koffi, run once more on an emulated arm64 machine. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { createMachine } from './arm64-machine.ts';

const skip = requireTools(['root', 'busybox', 'mmdebstrap', 'qemu-system-aarch64']);

const RUNS: readonly { readonly name: string; readonly file: string; readonly only?: RegExp }[] = [
  {
    name: 'datagrams and streams are forwarded, and foreign ones rejected',
    file: 'test/netns/transparent.test.ts',
    only: /^both directions/,
  },
  { name: 'a gateway enters the namespaces of pods', file: 'test/netns/gateway.test.ts' },
  { name: "a handshake shows the ring's tag", file: 'test/netns/ring-tag.test.ts' },
  { name: "the flood guard's filter", file: 'test/proxy/flood/filter.test.ts', only: /kernel|loopback/ },
  { name: 'who listens on a port', file: 'test/proxy/transparent/listeners.test.ts' },
];

t.test('on arm64', { skip }, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-arm64-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const machine = createMachine(
    folder,
    RUNS.map(({ file }) => file),
  );
  for (const { name, file, only } of RUNS) {
    await t.test(name, async (t) => {
      const output = machine(file, only);
      matches(t, output, /^machine: aarch64, /m);
      if (!t.ok(/^exit code: 0$/m.test(output), `${file} passes`)) t.comment(output);
      matches(t, output, /^ok \d+ - .* # time=/m, 'a test has run');
      lacks(t, output, /# SKIP(?! filter)/, 'none was left out for want of a tool');
      t.comment(/^# \{ total.*/m.exec(output)?.[0]);
    });
  }
});
