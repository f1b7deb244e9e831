import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { DIST } from '../../commands/cli/fence-process.ts';
import { lacks, matches } from '../../matches.ts';
import { requireLinux } from '../../platform.ts';
import { PATIENCE_MS } from '../../proxy/sockets.ts';

t.test('run warns when there are too few', { skip: requireLinux() }, async (t) => {
  // The admin port is taken, so that it ends by itself after its first lines.
  const taken = createServer().listen(0, '127.0.0.1');
  await new Promise((resolve) => taken.once('listening', resolve));
  t.teardown(() => taken.close());
  const { port } = taken.address() as { port: number };
  const file = join(t.testdir({}), 'f.yaml');
  const run = (limits: string) => {
    const fence = `{ name: a, cluster: b, stage: observe, listen: "127.0.0.1:1", app: { address: "127.0.0.1:2" }, limits: { ${limits} } }`;
    writeFileSync(file, `fences: [${fence}]\nadmin: { address: "127.0.0.1:${port}" }\n`);
    const script = 'ulimit -n 1000 && exec "$0" "$@"';
    return spawnSync('sh', ['-c', script, process.execPath, DIST, 'run', '-c', file], {
      encoding: 'utf8',
      timeout: PATIENCE_MS,
    });
  };
  const many = run('streams: 100, sessions: 1000');
  t.equal(many.status, 1, many.stderr);
  matches(t, many.stdout, /"level":"warn".*the open file limit is 1000, but the fences may need 1392, .*: raise/);
  const few = run('streams: 100, sessions: 100');
  matches(t, [few.status, few.stdout], [1, /ringfence is starting/]);
  lacks(t, few.stdout, /open file limit/);
});
