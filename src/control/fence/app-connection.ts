/** How a fence opens a connection of its own to its app, for a ping or a push/pull. */

import type { Clock } from '../../base/process/clock.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import { appSealForm } from '../../core/policy/decide.ts';
import type { Keyring } from '../../core/protocol/encryption.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import { appSeals } from '../../proxy/app.ts';
import type { Endpoint, FenceContext } from '../../proxy/contract.ts';
import type { MemberStreamOptions } from '../probe/member-stream.ts';
import { type PushPullAnswer, pushPull } from '../probe/push-pull.ts';
import { appAddressesFor } from './own-addresses.ts';
import type { FenceParts } from './parts.ts';

export type AppConnectionParts = Pick<FenceParts, 'config' | 'context' | 'env' | 'tls' | 'labelModes'>;

type ConnectionOptions = MemberStreamOptions & { readonly clock: Clock; readonly keyring: Keyring | undefined };

/** The keys that the fence's own messages are encrypted with. Undefined without keys, and while the app sends plaintext. */
export function keyringInUse(context: FenceContext): Keyring | undefined {
  return appSeals(context) === false ? undefined : context.payload.keyring();
}

/**
 * Calls `send` for each address at which the app may listen, and returns the first answer that is not undefined. The family of the contact's address comes
 * first, but an app may dial in a family in which it does not listen. Rejects if the network namespace has disappeared.
 */
export async function sendToApp<Answer>(
  { config: { mode }, context, env: { clock, network }, tls }: Pick<FenceParts, 'config' | 'context' | 'env' | 'tls'>,
  { address: peer, transport }: Omit<Contact, 'atMs'>,
  send: (options: ConnectionOptions, app: Endpoint) => Promise<Answer | undefined>,
): Promise<Answer | undefined> {
  const keyring = keyringInUse(context);
  const options = { clock, network, transport, keyring, tls: tls.streams.tls, localAddress: undefined };
  if (mode.kind === 'listen') return send(options, mode.app);
  for (const address of new Set([peer, '0.0.0.0', '::'].flatMap((like) => appAddressesFor(like, network)))) {
    const answer = await send(options, { address, port: mode.port });
    if (answer !== undefined) return answer;
  }
  return undefined;
}

/** Sends `rows` to the app in a push/pull, with the label and the encryption that the app expects, and reads its member table. Rejects as `sendToApp` does. */
export async function pushPullWithApp(
  fence: AppConnectionParts,
  contact: Omit<Contact, 'atMs'>,
  rows: readonly PushPullNode[],
  readsInstances = false,
): Promise<PushPullAnswer> {
  const { labelModes, context, tls } = fence;
  const { appLabel: label = context.label } = labelModes;
  const labelMode = labelModes.takes === 'own' ? 'own' : 'none';
  const aad = appSealForm(labelModes, labelMode === 'own') === 'label' ? label : new Uint8Array(0);
  const { limits } = tls.streams;
  const table = await sendToApp(fence, contact, async ({ keyring, ...how }, app) => {
    const seal = keyring && { keyring, aad };
    const answer = await pushPull({ ...how, limits, label, labelMode, seal, readsInstances }, app, rows);
    return answer.outcome === 'failed' ? undefined : answer;
  });
  return table ?? { outcome: 'failed' };
}
