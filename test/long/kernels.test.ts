/** The tests of kernel support, on emulated machines with other kernels. KERNELS=NAME,NAME selects machines. */
import t from 'tap';
import { type EmulatedMachine, requireEmulator, type TestRun, testOnMachine } from '../lab/emulator.ts';

const skip = requireEmulator('amd64');

/** Container-Optimized OS, Azure Linux, Talos and WSL2 each lack some of these. */
const SOCKET_AND_FIB = ['nft_fib', 'nft_fib_inet', 'nft_fib_ipv4', 'nft_fib_ipv6', 'nft_socket'];

const MACHINES: readonly EmulatedMachine[] = [
  { name: '5.10-reduced', architecture: 'amd64', linux: '5.10', removedModules: SOCKET_AND_FIB },
  { name: '6.12-reduced', architecture: 'amd64', linux: '6.12', removedModules: SOCKET_AND_FIB },
  { name: '5.10', architecture: 'amd64', linux: '5.10' },
  { name: '6.1', architecture: 'amd64', linux: '6.1' },
  { name: '6.12', architecture: 'amd64', linux: '6.12' },
  { name: '6.12-no-tproxy', architecture: 'amd64', linux: '6.12', removedModules: ['nft_tproxy'] },
];

/** Other tests of rules whose effect depends on the kernel. */
const RULE_TESTS: readonly TestRun[] = [
  {
    name: 'the seccomp filter confines a gateway',
    file: 'test/netns/gateway-confinement.test.ts',
    only: /^a confined/,
  },
  { name: 'meshes are detected', file: 'test/netns/mesh.test.ts', only: /^meshes that were there first/ },
  { name: "a pod's own addresses are recognized", file: 'test/netns/own-addresses.test.ts' },
];

/** Linux 5.10 cannot scramble datagrams. */
const SCRAMBLING: TestRun = {
  name: 'datagrams are scrambled',
  file: 'test/netns/scramble.test.ts',
  only: /^at enforce/,
};

/**
 * Only the rules for hosts use the modules in SOCKET_AND_FIB. So the reduced machines of these versions already test
 * all other rules.
 */
const HOST_RULES_ONLY = ['5.10', '6.12'];

function runsOn({ name, linux, removedModules = [] }: EmulatedMachine): TestRun[] {
  // The test finds the missing modules by loading a rule for each. nft_fib is a library that no rule uses directly.
  const missing = removedModules.filter((module) => module !== 'nft_fib').join(', ') || 'none';
  const support = {
    name: 'kernel support',
    file: 'test/interop/kernel-support.test.ts',
    prints: [new RegExp(`^# missing modules: ${missing}$`, 'm')],
  };
  if (HOST_RULES_ONLY.includes(name)) return [{ ...support, only: /^the ruleset for hosts/ }];
  if (removedModules.includes('nft_tproxy')) return [support];
  return [support, ...RULE_TESTS, ...(linux === '5.10' ? [] : [SCRAMBLING])];
}

const names = MACHINES.map(({ name }) => name);
for (const name of process.env['KERNELS']?.split(',') ?? names) {
  const machine = MACHINES.find((one) => one.name === name);
  if (machine === undefined) throw new Error(`KERNELS: unknown name "${name}". Use any of: ${names.join(', ')}`);
  t.test(`Linux ${name}`, { skip }, (t) => testOnMachine(t, machine, runsOn(machine)));
}
