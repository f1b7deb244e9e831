/** Builds the text of the `cut_off` finding: which members are cut off, why, and how to fix it. */
import { groups } from '../../base/process/group-by.ts';
import type { CutOff } from '../../control/identity/cut-off/cut-off.ts';
import type { Cause } from '../../control/identity/cut-off/cut-off-cause.ts';
import { REASON_SENTENCES } from '../../core/policy/reason.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { escapeText, shellWord } from '../../core/protocol/codec/text.ts';
import { podProgram } from './commands.ts';
import { rejoinObstacle } from './of-addresses.ts';
import { type RingReading, whoAt } from './reading.ts';
import { bothLabels, rejectionFix } from './remedies.ts';
import { nameList, sentences } from './words.ts';

/** The causes, in the order in which they should be fixed. */
const CAUSES: readonly Cause['code'][] = ['stages_apart', 'unfenced', 'refused', 'fence_away', 'join_lost'];

/** Groups the cut-off members by what cut them off. Returns the facts for one finding per group. */
export function cutOffFacts(reading: RingReading): { ring: string; who: string[]; why: string }[] {
  const all = reading.fences.flatMap(({ config, cutOffs }) =>
    cutOffs.map((one) => ({
      ...one,
      fence: config.name,
      who: one.isApp ? appOf(config.name) : whoAt(reading, [one]),
    })),
  );
  const kindOf = ({ cause }: (typeof all)[number]) => ('reason' in cause ? cause.reason : cause.code);
  all.sort((a, b) => CAUSES.indexOf(a.cause.code) - CAUSES.indexOf(b.cause.code));
  return groups(all, kindOf).map((alike) => {
    // Two fences of one gateway may report the same member. The member's own fence reports it as its app, and another
    // fence reports it as a peer.
    const apps = alike.filter(({ isApp }) => isApp);
    const members = apps.length > 0 ? apps : alike;
    const who = [...new Set(members.flatMap((one) => one.who))].sort();
    return { ring: reading.cluster, who, why: explain(alike[0].cause, reading, nodesOf(reading, members)) };
  });
}

/** Returns the escaped names of the nodes that run the cut-off members. Empty unless a gateway knows all of them. */
function nodesOf(reading: RingReading, members: readonly (CutOff & { readonly fence: string })[]): readonly string[] {
  const pods = reading.pods();
  const nodes = new Set<string>();
  for (const { isApp, fence, address } of members) {
    const pod = pods.find(({ namespace, name, addresses }) =>
      isApp ? `${namespace}/${name}` === fence : addresses?.includes(address),
    );
    if (pod?.node === undefined) return [];
    nodes.add(escapeText(pod.node));
  }
  return [...nodes].sort();
}

/**
 * Returns how a finding refers to a fence's app. A gateway names each fence after its pod, as NAMESPACE/NAME, so such a
 * name also identifies the app.
 */
function appOf(fence: string): string {
  return fence.includes('/') ? fence : "this fence's own app";
}

function explain(cause: Cause, reading: RingReading, nodes: readonly string[] = []): string {
  const ring = `--ring ${shellWord(reading.id)}`;
  const move = (stage: Stage) => `run "ringfence stage ${stage} --fleet --force ${ring}"`;
  const raise = (stage: Stage, where: string) => {
    const args = `stage ${stage} --force ${ring}`;
    if (nodes.length === 0) return `"ringfence ${args}" ${where}`;
    const { gatewayNamespace } = reading;
    const pod = `the gateway's pod on ${nodes.length === 1 ? 'node' : 'each of the nodes'} ${nameList(nodes)}`;
    if (gatewayNamespace === undefined) return `"ringfence ${args}" in ${pod}`;
    return `"${podProgram(gatewayNamespace)} ${args}", where POD is ${pod}`;
  };
  switch (cause.code) {
    case 'unfenced':
      return `An app without a working fence cannot send or accept the ring's cluster label. Give every member a fence, or ${move(cause.endsAt)}.`;
    case 'stages_apart': {
      // The member whose fence has the lower stage is the one that counts as cut off.
      const where = `on the cut-off member's fence, which is at ${cause.lower}`;
      return `One fence is at ${cause.lower} and others are at ${cause.higher}, so they drop each other's gossip. Run ${raise(cause.higher, where)}.`;
    }
    case 'fence_away':
      return `${cause.address ? `The fence at ${cause.address}` : 'A fence'} is down, and the kernel fallback (nftables rules) is dropping the member's gossip. Restart the ${reading.pods().length > 0 ? 'gateway or sidecar' : 'process'} that runs the fence.`;
    case 'join_lost':
      if (cause.isVetoed) {
        const why =
          'A fence blocked a join attempt. Retrying the join might merge two rings, because a member or hash ring instance seems foreign. The join_vetoed finding names it.';
        const fix = 'set quarantine: true, or remove that member or instance';
        // A fence at `observe` keeps its app in the other ring, whatever the other fences do.
        if (isBelow('accept', reading.lowest.stage)) return `${why} To fix this, ${fix}.`;
        // `--fleet` would refuse, because the foreign members have no fences of this ring.
        const first = reading.pods().length > 0 ? 'remove any stage annotation from its pod, and ' : '';
        return `${why} If the member's fence is at observe, ${first}run ${raise('accept', 'on that fence')}. Otherwise, ${fix}.`;
      }
      return `A fence blocked a join attempt, and the join has not been retried yet. If this persists for a minute, restart the app${cause.hasFence && !rejoinObstacle(reading) ? `, or run "ringfence rejoin ${ring}"` : ''}.`;
    case 'refused': {
      const { reason, address } = cause;
      const again = 'Then restart the app if it has stopped trying to join.';
      if (reason === 'label_missing') return explain({ code: 'unfenced', endsAt: 'accept' }, reading);
      if (reason === 'peer_not_admitted')
        return `Fences are rejecting gossip via ${address}, which is not on the allowlist. Add ${address} to admit.cidrs on every fence, and check that admit.names matches the member. ${again}`;
      return sentences(
        `A fence is rejecting the gossip (${reason}).`,
        REASON_SENTENCES[reason],
        reason === 'label_foreign' && bothLabels(reading, address),
        `To fix this, ${rejectionFix(reason, reading.id)}.`,
        again,
      );
    }
  }
}
