// The stream tests of the portable path, over raw sockets in the engine's loop: the same files, nothing left out.
import t from 'tap';
import { runOverRaw } from './raw-kit.ts';

await runOverRaw(t, [
  'seals',
  'pending-frames',
  'tcp/streams',
  'tcp/relay.system',
  'tcp/garbage',
  'tcp/inspection.system',
  'tcp/buffer',
]);
