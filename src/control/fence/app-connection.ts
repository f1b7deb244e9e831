/** Connection settings for the fence's own pings and push/pulls, to its app or to a peer. */

import type { Clock } from '../../base/process/clock.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import type { Keyring } from '../../core/protocol/encryption.ts';
import { appSeals } from '../../proxy/app.ts';
import type { Endpoint, FenceContext } from '../../proxy/contract.ts';
import type { MemberStreamOptions } from '../probe/member-stream.ts';
import { sealOf } from '../probe/ping.ts';
import type { PushPullOptions } from '../probe/push-pull.ts';
import type { FenceAdoption } from './adoption.ts';
import { appAddressesFor } from './own-addresses.ts';
import type { FenceParts } from './parts.ts';

export type ConnectionParts = Pick<FenceParts, 'env' | 'tls' | 'settings' | 'labels' | 'context'>;

type ConnectionOptions = MemberStreamOptions & { readonly clock: Clock; readonly keyring: Keyring | undefined };

/** The keys for the fence's own messages. Undefined if there are none, or while the app sends plaintext. */
export function keyringInUse(context: FenceContext): Keyring | undefined {
  return appSeals(context) === false ? undefined : context.payload.keyring();
}

/** Returns connection settings without a cluster label, for callers that choose their own. */
export function directConnection(
  { context, env: { clock, network }, tls }: ConnectionParts,
  transport: Contact['transport'],
): ConnectionOptions {
  return { clock, network, transport, keyring: keyringInUse(context), tls: tls.streams.tls, localAddress: undefined };
}

/**
 * Calls `send` for each address at which the app may listen, and returns the first result that is not undefined. An app
 * may connect to its peers over IPv4 but listen only on IPv6, or the reverse. So this function tries both address
 * families, starting with that of the peer's address. Rejects if the app's network namespace has disappeared.
 */
export async function sendToApp<Answer>(
  parts: ConnectionParts,
  { address: peer, transport }: Omit<Contact, 'atMs'>,
  send: (options: ConnectionOptions, app: Endpoint) => Promise<Answer | undefined>,
): Promise<Answer | undefined> {
  const { mode } = parts.settings.current;
  const options = directConnection(parts, transport);
  if (mode.kind === 'listen') return send(options, mode.app);
  for (const address of new Set([peer, '0.0.0.0', '::'].flatMap((like) => appAddressesFor(like, options.network)))) {
    const answer = await send(options, { address, port: mode.port });
    if (answer !== undefined) return answer;
  }
  return undefined;
}

/**
 * Returns connection settings that match the app's gossip as peers receive it at the current stage. At `observe`, peers
 * receive the app's own cluster label, because the fence does not replace it.
 */
export function wireConnection(
  parts: ConnectionParts,
  { machine, identity }: Pick<FenceAdoption, 'machine' | 'identity'>,
  transport: Contact['transport'],
): PushPullOptions {
  return machine.stage() === 'observe' && parts.labels.current.appLabel !== undefined
    ? unfencedConnection(parts, transport)
    : peerConnection(parts, transport, identity.labelMode());
}

/** Returns connection settings with the app's own cluster label, if any, as though the app had no fence. */
export function unfencedConnection(parts: ConnectionParts, transport: Contact['transport']): PushPullOptions {
  const { sends, appLabel = parts.context.label } = parts.labels.current;
  const label = sends === 'own' ? appLabel : new Uint8Array(0);
  const { seal, ...how } = peerConnection(parts, transport, sends);
  return { ...how, label, seal: seal && { ...seal, aad: label } };
}

/**
 * Returns settings for a connection from the fence to a peer. They match the app's gossip as the fence forwards it.
 * `labelMode` determines whether the connection carries the cluster label.
 */
export function peerConnection(
  { settings, context, labels, env: { clock, network }, tls }: ConnectionParts,
  transport: Contact['transport'],
  labelMode: LabelMode,
): PushPullOptions {
  const keys = keyringInUse(context);
  const seal =
    keys && sealOf({ config: { ...settings.current, labelModes: labels.current }, context }, keys, labelMode);
  return {
    limits: tls.streams.limits,
    tls: tls.streams.tls,
    clock,
    network,
    label: context.label,
    localAddress: undefined,
    transport,
    labelMode,
    seal,
  };
}
