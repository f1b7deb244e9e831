/** Words who is cut off, why, and what ends it. */
import { groups } from '../../base/process/group-by.ts';
import { REMEDIES } from '../../control/adoption/readiness/rejected-traffic.ts';
import type { Cause } from '../../control/identity/cut-off-cause.ts';
import { REASON_SENTENCES } from '../../core/policy/reason.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { type Finding, found } from './finding.ts';
import { type RingReading, whoAt } from './reading.ts';

/** The causes in the order in which a person should mend them. */
const CAUSES: readonly Cause['code'][] = ['stages_apart', 'unfenced', 'refused', 'fence_away', 'join_lost'];

/** One finding for each kind of cause. */
export function cutOffFindings(reading: RingReading): Finding[] {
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
    return found('cut_off', { ring: reading.cluster, who, why: explain(alike[0].cause, reading.id) });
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
      return `Its gossip passes no fence, and its app cannot speak the ring's label. Give it a working fence, or ${move(cause.endsAt)}.`;
    case 'stages_apart':
      return `Its fence is at ${cause.lower} and others are at ${cause.higher}, so they lose each other's gossip. Run "ringfence stage ${cause.higher} --force ${ring}" beside the fence at ${cause.lower}.`;
    case 'fence_away':
      return 'Its fence is away, and the kernel rules that the fence has left drop its gossip. Start its gateway or sidecar again.';
    case 'join_lost':
      return `A fence made its join fail, and its app has not tried again. Restart that app, or run "ringfence rejoin ${ring}".`;
    case 'refused': {
      const { reason, address } = cause;
      const again = 'Then restart the app if it has stopped trying to join.';
      if (reason === 'label_missing') return explain({ code: 'unfenced', endsAt: 'accept' }, id);
      if (reason === 'peer_not_admitted')
        return `Fences reject its gossip by way of ${address}, which the admission rules do not name. Add ${address} to admit.cidrs at every fence, and see that admit.names fits the member. ${again}`;
      return `A fence rejects its gossip (${reason}). ${REASON_SENTENCES[reason]} To end that, ${REMEDIES[reason] ?? move('observe')}. ${again}`;
    }
  }
}
