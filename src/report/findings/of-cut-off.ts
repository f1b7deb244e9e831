/** Words who is cut off, why, and what ends it. */
import { groups } from '../../base/process/group-by.ts';
import { REMEDIES } from '../../control/adoption/readiness/rejected-traffic.ts';
import type { Cause } from '../../control/identity/cut-off-cause.ts';
import { REASON_SENTENCES, type RejectReason } from '../../core/policy/reason.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { type RingReading, whoAt } from './reading.ts';

/** The causes in the order in which a person should mend them. */
const CAUSES: readonly Cause['code'][] = ['stages_apart', 'unfenced', 'refused', 'fence_away', 'join_lost'];

/** The remedies for rejections that no lower stage ends. */
const AT_EVERY_STAGE: Partial<Record<RejectReason, string>> = {
  tls_handshake_failed: "give the app a certificate that the fences' tls.caFile vouches for",
  streams_limit: 'raise limits.streams',
  peer_streams_limit: 'raise limits.streamsPerPeer',
};

/** The facts of one finding for each kind of cause. */
export function cutOffFacts(reading: RingReading): { ring: string; who: string[]; why: string }[] {
  const all = reading.fences.flatMap(({ config, cutOffs }) =>
    cutOffs.map((one) => ({
      ...one,
      who: one.isApp ? appOf(config.name) : whoAt(reading, [one]),
    })),
  );
  const kindOf = ({ cause }: (typeof all)[number]) => ('reason' in cause ? cause.reason : cause.code);
  all.sort((a, b) => CAUSES.indexOf(a.cause.code) - CAUSES.indexOf(b.cause.code));
  return groups(all, kindOf).map((alike) => {
    // Two fences of one gateway may tell of the same member, one as its app and one as a peer.
    const apps = alike.filter(({ isApp }) => isApp);
    const who = [...new Set((apps.length > 0 ? apps : alike).flatMap((one) => one.who))].sort();
    return { ring: reading.cluster, who, why: explain(alike[0].cause, reading.id) };
  });
}

/** A gateway names a fence after its pod, as NAMESPACE/NAME. */
function appOf(fence: string): string {
  return fence.includes('/') ? fence : "this fence's own app";
}

function explain(cause: Cause, id: string): string {
  const ring = `--ring ${shellWord(id)}`;
  const move = (stage: Stage) => `run "ringfence stage ${stage} --fleet --force ${ring}"`;
  switch (cause.code) {
    case 'unfenced':
      return `With no fence at work, an app cannot speak the ring's label. Give every member a fence, or ${move(cause.endsAt)}.`;
    case 'stages_apart':
      return `A fence is at ${cause.lower} and others are at ${cause.higher}, so they lose each other's gossip. Run "ringfence stage ${cause.higher} --force ${ring}" beside the fence at ${cause.lower}.`;
    case 'fence_away':
      return `A fence is away${cause.address ? ` at ${cause.address}` : ''}, and the kernel rules that it has left drop the gossip. Start its gateway or sidecar again.`;
    case 'join_lost':
      if (cause.isVetoed)
        return 'A fence made a join fail, and to repeat it might merge two rings. Set quarantine: true, or remove what the finding join_vetoed names.';
      return `A fence made a join fail, and the join has not been repeated yet. If this lasts a minute, restart the app${cause.hasFence ? `, or run "ringfence rejoin ${ring}"` : ''}.`;
    case 'refused': {
      const { reason, address } = cause;
      const again = 'Then restart the app if it has stopped trying to join.';
      if (reason === 'label_missing') return explain({ code: 'unfenced', endsAt: 'accept' }, id);
      if (reason === 'peer_not_admitted')
        return `Fences reject gossip by way of ${address}, which the admission rules do not name. Add ${address} to admit.cidrs at every fence, and see that admit.names fits the member. ${again}`;
      return `A fence rejects the gossip (${reason}). ${REASON_SENTENCES[reason]} To end that, ${REMEDIES[reason] ?? AT_EVERY_STAGE[reason] ?? move('observe')}. ${again}`;
    }
  }
}
