/** Tests of everything that makes system calls through koffi, run once more on an emulated arm64 machine. */
import t from 'tap';
import { requireEmulator, type TestRun, testOnMachine } from '../lab/emulator.ts';

const skip = requireEmulator('arm64');

const RUNS: readonly TestRun[] = [
  {
    name: 'datagrams and streams are forwarded, and foreign ones rejected',
    file: 'test/netns/transparent.test.ts',
    only: /^both directions/,
  },
  { name: 'a gateway enters the namespaces of pods', file: 'test/netns/gateway.test.ts' },
  {
    name: 'the seccomp filter confines a gateway',
    file: 'test/netns/gateway-confinement.test.ts',
    only: /^a confined/,
  },
  { name: "a handshake shows the ring's tag", file: 'test/netns/ring-tag.test.ts' },
  { name: "the flood guard's filter", file: 'test/proxy/flood/filter.test.ts', only: /kernel|loopback/ },
  { name: 'who listens on a port', file: 'test/proxy/transparent/listeners.test.ts' },
];

t.test('on arm64', { skip }, (t) => testOnMachine(t, { name: 'arm64', architecture: 'arm64', linux: '6.1' }, RUNS));
