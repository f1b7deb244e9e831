import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import t from 'tap';
import { callAdmin } from '../../../src/commands/cli/client/admin.ts';
import { lacks, matches } from '../../matches.ts';

const ENDINGS: Readonly<Record<string, (socket: Socket) => void>> = {
  closed: (socket) => socket.end(),
  reset: (socket) => socket.resetAndDestroy(),
};

for (const [name, end] of Object.entries(ENDINGS)) {
  t.test(`a change may have been applied if the connection is ${name} before the response`, async (t) => {
    const server = createServer((request) => request.resume().on('end', () => end(request.socket)));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.teardown(() => server.close());
    const admin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const failureOf = (body?: object): Promise<string> =>
      callAdmin({ admin, path: '/api/v1/stage', body }).then(String, (error: Error) => error.message);
    matches(t, await failureOf({ stage: 'label' }), /may have been applied/);
    lacks(t, await failureOf(), /may have been applied/, 'a read changes nothing');
  });
}
