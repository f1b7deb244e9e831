import t from 'tap';
import { createEngines } from '../../../src/control/fence/engines.ts';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';
import { matches } from '../../matches.ts';
import { configOf } from './config-kit.ts';

t.test('a listen fence runs on Node.js sockets, and says so if the Linux engine was requested', async (t) => {
  const listen = { transparent: undefined, listen: '127.0.0.1:7946', app: { address: '127.0.0.1:7947' } };
  const whyOf = async (engine?: string) =>
    (await createEngines().choose(configOf({ ...listen, engine }), OWN_NETWORK)).why;
  matches(t, [await whyOf(), await whyOf('linux')], [/on Node.js sockets$/, /engine: linux has no effect/]);
});
