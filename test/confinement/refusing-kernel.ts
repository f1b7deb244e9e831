/** A build whose gateway cannot install a seccomp filter, because another filter denies that call. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { BPF, BpfProgram } from '../../src/proxy/flood/bpf.ts';
import type { Dist } from '../lab/dist.ts';

export const SYS_SECCOMP = process.arch === 'x64' ? 317 : 277;
const RETURN_EPERM = 0x0005_0001;
const RETURN_ALLOW = 0x7fff_0000;

export function withoutSeccomp(dist: Dist): Dist {
  const program = new BpfProgram();
  program.add(BPF.loadWord, 0);
  program.branch(BPF.jumpEqual, SYS_SECCOMP, undefined, 'allow');
  program.add(BPF.ret, RETURN_EPERM);
  program.place('allow');
  program.add(BPF.ret, RETURN_ALLOW);
  const entry = join(dist.entry, '..', 'without-seccomp.cjs');
  writeFileSync(
    entry,
    `const koffi = require('koffi');
    const filter = Buffer.from(new Uint8Array([${[...program.encode()]}]).buffer);
    const header = Buffer.from(new BigUint64Array([BigInt(filter.length / 8), koffi.address(filter)]).buffer);
    const syscall = koffi.load(null).func('long syscall(long, long, long, void *)');
    if (syscall(${SYS_SECCOMP}, 1, 1, header) !== 0) throw new Error('the outer filter was refused');
    require(${JSON.stringify(dist.entry)});`,
  );
  return { ...dist, entry };
}
