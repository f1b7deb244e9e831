/** What the status says about encrypted gossip. It never shows a key. */
import type { FenceState } from '../../control/fence/state.ts';
import { mismatchText } from '../../core/gossip/key-fit.ts';
import { apartText, whyText } from '../../core/gossip/seals.ts';

/** Peers that are listed because they and the app cannot decrypt each other's gossip. */
const ROWS_MAX = 20;

export type EncryptionStatus = ReturnType<typeof encryptionStatus>;

/** The number of keys, and for each peer with encrypted gossip whether it and the app can decrypt each other's frames. */
export function encryptionStatus({ config, context, inspection }: FenceState) {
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

export function encryptionNotes(status: EncryptionStatus): string[] {
  const { keys, reseal, problem, keysMismatch, peerWithFittingKey, peers } = status;
  const notes: string[] = [];
  if (keysMismatch === true) notes.push(`WRONG GOSSIP KEYS: ${mismatchText(peerWithFittingKey ?? undefined)}.`);
  if (problem !== null) notes.push(`The gossip keys that were read before stay in use: ${problem}.`);
  // If the app is the odd one, its peers are not to blame.
  if (peers.apart > 0 && !(keysMismatch === true && peerWithFittingKey !== null)) {
    const [count, who] =
      peers.apart === 1 ? ['1 peer', 'The reason is that'] : [`${peers.apart} peers`, 'For each of them,'];
    notes.push(`${count} cannot exchange encrypted gossip with the app. ${who} ${whyText({ keys, reseal })}.`);
  }
  if (keys === 0 && peers.unknown > 0) {
    notes.push(
      `Whether the app and ${peers.unknown} peers can decrypt each other's gossip is unknown: no answer has shown it yet.`,
    );
  }
  return notes;
}
