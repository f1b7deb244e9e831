/** The encryption section of the status. It never contains a key. */

import type { EncryptionStatus } from '../../control/api/status.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { apartText } from '../../core/gossip/seals.ts';

/** The maximum number of listed peers that cannot exchange encrypted gossip with the app. */
const ROWS_MAX = 20;

/**
 * Returns the number of keys. For each peer that encrypts its gossip, also returns whether the peer and the app can
 * decrypt each other's frames.
 */
export function encryptionStatus({ config, context, inspection }: FenceState): EncryptionStatus {
  const { reseal } = config.encryption;
  const keys = inspection.keys.count();
  const peers = { together: 0, apart: 0, unknown: 0 };
  const found = inspection.seals?.peers(context.now()) ?? [];
  for (const { state } of found) peers[state]++;
  const apart = found.filter(({ state }) => state === 'apart').slice(0, ROWS_MAX);
  return {
    keys,
    reseal,
    problem: inspection.keys.problem() ?? null,
    keysMismatch: inspection.keysMismatch() ?? null,
    peerWithFittingKey: inspection.peerWithFittingKey() ?? null,
    peers,
    apart: apart.map((peer) => apartText(peer, { keys, reseal })),
  };
}
