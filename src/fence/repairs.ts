/**
 * Repairs what happened to an app in the seconds before its fence: a failed join (identity/late-joins.ts), and another ring's members in its table
 * (identity/foreign-removal.ts). This file gives both their connections to the app and its peers.
 */
import { networkInterfaces } from 'node:os';
import { createForeignRemoval } from '../identity/foreign-removal.ts';
import { createLateJoins, type LateJoins, type LateJoinsOptions } from '../identity/late-joins.ts';
import { appSealForm } from '../policy/decide.ts';
import type { LabelMode } from '../policy/stage.ts';
import { sealOf } from '../probe/ping.ts';
import { pushPull } from '../probe/push-pull.ts';
import { escapeText } from '../protocol/codec/text.ts';
import { appSeals } from '../proxy/app.ts';
import type { FenceParts } from './parts.ts';

interface RepairsParts extends Pick<LateJoinsOptions, 'listed' | 'isProven' | 'mayBeOurs' | 'isLocal' | 'port'> {
  /** The label mode of the app's frames when they leave the fence. */
  labelMode(): LabelMode;
}

const NAMES_LOGGED = 10;

const NO_REPAIRS: LateJoins = { withoutKeys: () => [], start() {}, stop() {} };

/** Does nothing in listen mode, where the app has no seconds without its fence, and while inspection is off. */
export function composeRepairs(fence: FenceParts, parts: RepairsParts): LateJoins {
  const { context } = fence;
  const { clock, network } = fence.env;
  const { gossip } = fence.inspection;
  const { streams } = fence.tls;
  if (gossip === undefined || fence.config.mode.kind !== 'transparent') return NO_REPAIRS;
  const { port } = parts;
  const { label } = context;
  const common = { clock, network, label, tls: streams.tls, limits: streams.limits, localAddress: undefined };
  const keyring = () => (appSeals(context) === false ? undefined : context.payload.keyring());
  const toApp: LateJoinsOptions['toApp'] = async ({ address: peer, transport }, rows) => {
    const { labelModes } = fence.config;
    const labelMode = labelModes.takes === 'own' ? 'own' : 'none';
    const keys = keyring();
    const aad = appSealForm(labelModes, labelMode === 'own') === 'label' ? label : new Uint8Array(0);
    const seal = keys && { keyring: keys, aad };
    // The app may listen on one address of its namespace alone.
    for (const address of addressesLike(peer, network.inside(networkInterfaces))) {
      const answer = await pushPull({ ...common, transport, labelMode, seal }, { address, port }, rows);
      if (answer.outcome !== 'failed') return answer;
    }
    return { outcome: 'failed' };
  };
  const lateJoins = createLateJoins({
    ...parts,
    clock,
    joins: gossip.openJoins,
    toPeer({ address, transport }, rows) {
      const [labelMode, keys] = [parts.labelMode(), keyring()];
      const seal = keys && sealOf({ config: fence.config, context }, keys, labelMode);
      return pushPull({ ...common, transport, labelMode, seal }, { address, port }, rows);
    },
    toApp,
    onJoined(name, address) {
      const who = `${escapeText(name)} ${address}`;
      fence.say(
        'info',
        `made up for a join with ${who}, which had failed before both members had fences, by a push/pull with each`,
        {
          peer: address,
        },
      );
    },
  });
  const removal = createForeignRemoval({
    clock,
    toApp,
    sighting: gossip.otherPodSighting,
    isOtherPod: (member) => gossip.isOtherPod(member, context.now()),
    onFound: (members) => gossip.setDeclaredLeft(members),
    onRemoved(members) {
      const names = members.slice(0, NAMES_LOGGED).map(({ name }) => escapeText(name));
      const more = members.length > names.length ? ` and ${members.length - names.length} more` : '';
      fence.say(
        'warn',
        `the app listed members of another ring, so the fence told it that they left: ${names.join(', ')}${more}`,
        {},
      );
    },
  });
  return {
    withoutKeys: lateJoins.withoutKeys,
    start() {
      lateJoins.start();
      removal.start();
    },
    stop() {
      lateJoins.stop();
      removal.stop();
    },
  };
}

/** The addresses of the interfaces that are of the same family as `peer`, without loopback and link-local ones. */
function addressesLike(peer: string, interfaces: ReturnType<typeof networkInterfaces>): readonly string[] {
  const family = peer.includes(':') ? 'IPv6' : 'IPv4';
  return Object.values(interfaces).flatMap((rows = []) =>
    rows.filter((row) => row.family === family && !row.internal && !row.scopeid).map(({ address }) => address),
  );
}
