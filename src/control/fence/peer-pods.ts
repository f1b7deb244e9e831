/** Tells a gateway's data path the ring's other pods, to which it sends its proofs (protocol/member-proof.ts). */
import { isDeepStrictEqual } from 'node:util';
import type { PeerPod } from '../../proxy/contract.ts';
import type { FenceAdoption } from './adoption.ts';
import type { FenceParts } from './parts.ts';

export class PeerPods {
  readonly #parts: Pick<FenceParts, 'env' | 'settings' | 'path'>;
  readonly #adoption: Pick<FenceAdoption, 'admission' | 'portAt'>;
  #published: readonly PeerPod[] = [];

  constructor(
    parts: Pick<FenceParts, 'env' | 'settings' | 'path'>,
    adoption: Pick<FenceAdoption, 'admission' | 'portAt'>,
  ) {
    this.#parts = parts;
    this.#adoption = adoption;
  }

  /** Makes the data path send the proofs that are due at once, without waiting for its next step. */
  publish(pods = this.#list()): void {
    this.#published = pods;
    this.#parts.path.setPeerPods?.(pods);
  }

  publishChanges(): void {
    const pods = this.#list();
    if (!isDeepStrictEqual(pods, this.#published)) this.publish(pods);
  }

  #list(): readonly PeerPod[] {
    const { podRecords, podUid } = this.#parts.env;
    if (podRecords === undefined) return [];
    const ring = this.#parts.settings.current.cluster;
    return this.#adoption.admission.listed().flatMap((address) =>
      podRecords
        .at(address)
        .filter(({ uid, rings, hostNetwork }) => uid !== podUid && !hostNetwork && rings.includes(ring))
        .map(({ uid }) => ({ ring, podUid: uid, address, port: this.#adoption.portAt(address) })),
    );
  }
}
