/** Pods with an injected sidecar, as the real API server admitted them, run as containers of the real image. */
import t, { type Test } from 'tap';
import { LAB_TOOLS, requireTools } from '../../../lab/tools.ts';
import { startApiServer } from '../api-server.ts';
import { reachesEnforce } from './chart-ring.ts';
import { startCluster } from './cluster.ts';
import { byCommand, byWebhook } from './injectors.ts';
import { type Ring, SERVICE, startRing, type Variant } from './ring.ts';
import * as scenes from './scenes.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go', 'k8s.io modules', 'buildah', 'promtool']);

type Story = Readonly<Record<string, (t: Test, ring: Ring) => Promise<void>>>;

const USUAL = { ports: [7946], annotations: { stage: 'accept' }, publishNotReadyAddresses: true };
const RESTARTS: Story = {
  'the init container runs again': scenes.laysRulesAgain,
  'the fence is killed and restarted': scenes.restartsFence,
};

const RUNS: Readonly<Record<string, readonly [Variant, Story]>> = {
  'dskit, without a flag or an annotation': [
    { ...USUAL, name: 'bare', app: 'dskit', annotations: {}, inject: byCommand() },
    { 'a restarted fence keeps its stage': scenes.keepsStage },
  ],
  'serf, a native sidecar, admitted by DNS': [
    { ...USUAL, name: 'native', app: 'serf', inject: byCommand() },
    { 'its status': scenes.statusSays(/native\.native.*gossip\.native\.svc: 3 addresses/s), ...RESTARTS },
  ],
  'dskit, a plain container, admitted by admit.pods': [
    { ...USUAL, name: 'plain', app: 'dskit', inject: byCommand('--plain-container', '--admit-pods') },
    { 'its status': scenes.statusSays(/pods of .*instance=plain.*: 3 addresses/), ...RESTARTS },
  ],
  'dskit, by the webhook, while DNS lists ready pods only': [
    {
      ...USUAL,
      name: 'hooked',
      app: 'dskit',
      annotations: { stage: 'accept', 'admit-dns': SERVICE },
      publishNotReadyAddresses: false,
      inject: byWebhook,
    },
    {},
  ],
  'serf on two ports, a plain container, at enforce beside a gateway': [
    {
      ...USUAL,
      name: 'two',
      app: 'serf',
      ports: [7946, 8302],
      annotations: { stage: 'enforce', port: '7946,8302', cluster: 'two-{port}' },
      inject: byCommand('--plain-container'),
      hasGateway: true,
    },
    { 'the gateway leaves injected pods alone': scenes.isLeftAloneByGateway },
  ],
  'serf, in listen mode under Pod Security baseline': [
    {
      ...USUAL,
      name: 'listen',
      app: 'serf',
      annotations: { stage: 'accept', 'app-port': '7947' },
      namespaceLabels: { 'pod-security.kubernetes.io/enforce': 'baseline' },
      inject: byCommand(),
    },
    {},
  ],
};

t.test('injected pods', { skip }, async (t) => {
  const cluster = await startCluster(t, await startApiServer(t));
  await t.test('a ring in the shape of tempo-distributed reaches enforce', (t) => reachesEnforce(t, cluster));
  for (const [title, [variant, own]] of Object.entries(RUNS)) {
    await t.test(title, async (t) => {
      const ring = await startRing(t, cluster, variant);
      t.pass('each member has joined by its one try');
      const story: Story = {
        'the fence starts before the app': scenes.startsFirst,
        'the fence has few rights': scenes.hasFewRights,
        ...own,
        'a foreign ring stays out': scenes.keepsForeignRingOut,
        'a deleted pod leaves its ring': scenes.leaves,
      };
      for (const [name, play] of Object.entries(story)) if (t.passing()) await t.test(name, (t) => play(t, ring));
    });
  }
});
