/**
 * Guards for tests that need more than Node.js and 127.0.0.1. Each returns false if this machine has the capability,
 * and otherwise the reason to skip: `t.test(name, { skip: requireLinux() }, ...)`.
 */
import { createServer } from 'node:net';
import { relative } from 'node:path';
import t from 'tap';

const hasLoopbackRange = await canBind('127.0.0.2');
const hasIpv6Loopback = await canBind('::1');

/** For /proc, system calls through koffi, and the behavior of Linux sockets. */
export function requireLinux(): string | false {
  return process.platform !== 'linux' && 'needs Linux';
}

/** Linux treats all of 127.0.0.0/8 as local. macOS has only 127.0.0.1. */
export function requireLoopbackRange(): string | false {
  return !hasLoopbackRange && 'needs the loopback addresses 127.0.0.0/8';
}

export function requireIpv6Loopback(): string | false {
  return !hasIpv6Loopback && 'needs the loopback address ::1';
}

/** Skips the rest of a file whose setup would fail. It exits, so the file must have a process of its own. */
export async function skipFileIf(reason: string | false): Promise<void> {
  if (reason === false) return;
  t.pass(relative('.', process.argv[1] ?? ''), { skip: reason });
  t.end();
  await new Promise((flushed) => process.stdout.write('', flushed));
  process.exit();
}

function canBind(address: string): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen(0, address, () => server.close(() => resolve(true)));
  });
}
