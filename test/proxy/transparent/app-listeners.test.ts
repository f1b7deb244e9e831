import t from 'tap';
import {
  type AppListeners,
  evaluateListeners,
  type ListenerFacts,
  NO_LISTENERS,
} from '../../../src/proxy/transparent/app-listeners.ts';
import { matches } from '../../matches.ts';

const APP = { uid: 1_000, address: '10.0.0.1' };
const WRONG_USER = { ...APP, uid: 1_234 };
const DOCKER_PROXY = { uid: 0, address: '10.0.0.101' };

/** Evaluates one check after another. Each element of `checks` holds the sockets that one check finds. */
function after(checks: readonly ListenerFacts['sockets'][], change: Partial<ListenerFacts> = {}): AppListeners {
  const facts = { uid: 7946, appUid: APP.uid, hasGossiped: true, ...change };
  return checks.reduce((before, sockets) => evaluateListeners({ ...facts, sockets }, before), NO_LISTENERS);
}

t.test('an app that gossips as the wrong user bypasses the fence', async (t) => {
  const bypassed = { app: 'unfenced', wrongUid: 1_234, isBypassed: true };
  matches(t, after([[WRONG_USER]]), bypassed);
  matches(t, after([[APP], [WRONG_USER]]), bypassed, 'after a restart as another user');
  matches(t, after([[APP, DOCKER_PROXY], [DOCKER_PROXY], [DOCKER_PROXY, WRONG_USER]]), bypassed);
  matches(t, after([[{ ...APP, address: '127.0.0.1' }, WRONG_USER]]), bypassed, 'beside the right user on loopback');
  matches(t, after([[{ ...APP, uid: 7946 }]], { appUid: undefined }), { wrongUid: 7946, isBypassed: true }, 'in a pod');
});

t.test('the bypass ends only when the app listens as the right user', async (t) => {
  matches(t, after([[WRONG_USER], []]), { app: 'absent', wrongUid: 1_234, isBypassed: true });
  t.strictSame(after([[WRONG_USER], [], [APP]]), { ...NO_LISTENERS, app: 'fenced' });
});

t.test('other programs on the port number are no bypass', async (t) => {
  const absent = { app: 'absent', wrongUid: undefined, isBypassed: false };
  matches(t, after([[DOCKER_PROXY, APP]]), { app: 'fenced', isBypassed: false });
  matches(t, after([[APP], []]), absent);
  matches(t, after([[DOCKER_PROXY, APP], [DOCKER_PROXY], [DOCKER_PROXY]]), absent, 'while the app restarts');
  matches(t, after([[{ uid: 0, address: '127.0.0.1' }]]), absent);
  const atBoot = { hasGossiped: false };
  matches(t, after([[DOCKER_PROXY]], atBoot), { app: 'unconfirmed', wrongUid: 0, isBypassed: false });
  matches(t, after([[DOCKER_PROXY], []], atBoot), absent);
  matches(t, after([[WRONG_USER]], { appUid: undefined }), { app: 'fenced' }, "in a pod, any uid but the fence's");
});
