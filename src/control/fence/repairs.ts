/**
 * Repairs what happened to an app in the seconds before its fence: a failed join (identity/late-joins.ts), and another ring's members in its table
 * (identity/foreign-removal.ts). On request it also joins the halves of a split ring (identity/rejoin.ts). This file gives them, and the
 * question for the app's member table (identity/app-table.ts), their connections to the app and its peers.
 */

import { appLabelMismatch } from '../../core/gossip/app-label.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import { appSeals } from '../../proxy/app.ts';
import { type AppTableOptions, askFirstTable, readAppTable } from '../identity/app-table.ts';
import { createForeignRemoval } from '../identity/foreign-removal.ts';
import { createLateJoins, type LateJoins, type LateJoinsOptions } from '../identity/late-joins.ts';
import { type Rejoined, type RejoinOptions, rejoin } from '../identity/rejoin.ts';
import { sealOf, spokenTransport } from '../probe/ping.ts';
import { type PushPullAnswer, pushPull } from '../probe/push-pull.ts';
import { shareAnswers } from '../probe/shared-answers.ts';
import { keyringInUse, pushPullWithApp } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

interface RepairsParts extends Pick<LateJoinsOptions, 'listed' | 'isProven' | 'mayBeOurs' | 'isLocal' | 'port'> {
  /** The label mode of the app's frames when they leave the fence. */
  labelMode(): LabelMode;
  /** The addresses that the sources list, at every stage. */
  ringAddresses(): readonly string[];
  /** What a rejoin must know of the ring, or why there can be none. */
  ringNow(): Pick<RejoinOptions, 'addresses' | 'facts' | 'known' | 'proves' | 'stageConflict'> | string;
}

interface Repairs extends LateJoins {
  /** As `readAppTable`. */
  readTable(): Promise<boolean>;
  /** Never rejects. Text says why nothing was tried. */
  rejoin(): Promise<readonly Rejoined[] | string>;
}

type Send = (
  contact: Pick<Contact, 'address' | 'transport'>,
  rows: readonly PushPullNode[],
  readsInstances?: boolean,
) => Promise<PushPullAnswer>;

const NAMES_LOGGED = 10;

const NO_REPAIRS: Repairs = {
  withoutKeys: () => [],
  readTable: async () => false,
  rejoin: async () => 'it takes a transparent fence with inspection',
  start() {},
  stop() {},
};

/** Does nothing in listen mode, where the app has no seconds without its fence, and while inspection is off. */
export function composeRepairs(fence: FenceParts, parts: RepairsParts): Repairs {
  const { context } = fence;
  const { clock, network } = fence.env;
  const { gossip } = fence.inspection;
  const { streams } = fence.tls;
  if (gossip === undefined || fence.config.mode.kind !== 'transparent') return NO_REPAIRS;
  const { port } = parts;
  const { label } = context;
  const common = { clock, network, label, tls: streams.tls, limits: streams.limits, localAddress: undefined };
  const toApp: Send = (contact, rows, readsInstances) => pushPullWithApp(fence, contact, rows, readsInstances);
  const toPeer: Send = ({ address, transport }, rows, readsInstances = false) => {
    const [labelMode, keys] = [parts.labelMode(), keyringInUse(context)];
    const seal =
      keys && sealOf({ config: { ...fence.config, labelModes: fence.labelModes }, context }, keys, labelMode);
    return pushPull({ ...common, transport, labelMode, seal, readsInstances }, { address, port }, rows);
  };
  const lateJoins = createLateJoins({
    ...parts,
    clock,
    joins: gossip.openJoins,
    toPeer,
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
  const appTransport = () =>
    streams.transport === 'auto' ? spokenTransport(fence.counterBuffers()) : streams.transport;
  const appContact = () => {
    const [transport, appLabel] = [appTransport(), gossip.appLabel()];
    const address = gossip.appAddress() ?? parts.ringAddresses()[0];
    const isUnderstood =
      appLabel !== undefined &&
      appLabelMismatch(appLabel, fence.labelModes.sends) === undefined &&
      (appSeals(context) === false || keyringInUse(context) !== undefined);
    return address !== undefined && transport !== undefined && isUnderstood ? { address, transport } : undefined;
  };
  const rowsMax = streams.limits.pushPullNodes;
  const appTable: AppTableOptions = { clock, gossip, rowsMax, contact: appContact, toApp: (to) => toApp(to, []) };
  let stopAsking = () => {};
  let isStopped = false;
  const rejoinNow: Repairs['rejoin'] = async () => {
    const ring = parts.ringNow();
    if (typeof ring === 'string') return ring;
    const [first] = ring.addresses;
    if (first === undefined) return [];
    const transport = appTransport();
    if (transport === undefined) return 'the fence has seen no gossip of its app yet; run this at another member';
    const send = async (to: Send, address: string, rows: readonly PushPullNode[]): Promise<PushPullAnswer> =>
      isStopped ? { outcome: 'failed' } : to({ address, transport }, rows, rows.length === 0);
    const members = await rejoin({
      ...ring,
      clock,
      port,
      isLocal: parts.isLocal,
      toPeer: (address, rows) => send(toPeer, address, rows),
      toApp: (rows) => send(toApp, gossip.appAddress() ?? first, rows),
    });
    if (typeof members !== 'string') logRejoin(fence, members);
    return members;
  };
  const once = shareAnswers<readonly Rejoined[] | string>();
  return {
    withoutKeys: lateJoins.withoutKeys,
    readTable: () => readAppTable(appTable),
    // The pod's network namespace may disappear while its addresses are read.
    rejoin: () => once('', rejoinNow).catch((error: Error) => escapeText(error.message)),
    start() {
      lateJoins.start();
      removal.start();
      if (fence.env.foundRunning === true) stopAsking = askFirstTable(appTable);
    },
    stop() {
      isStopped = true;
      lateJoins.stop();
      removal.stop();
      stopAsking();
    },
  };
}

function logRejoin(fence: FenceParts, members: readonly Rejoined[]): void {
  for (const { name, address, outcome, why } of members.slice(0, NAMES_LOGGED)) {
    const who = name === undefined ? address : `${escapeText(name)} ${address}`;
    fence.say('warn', `rejoin of ${who}: ${outcome}${why === undefined ? '' : `: ${why}`}`, { peer: address });
  }
}
