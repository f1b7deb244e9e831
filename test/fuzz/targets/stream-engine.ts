/** The stream engine: any chunking leads to the same outcome, and no interruption leaves anything behind. */
import { deepStrictEqual } from 'node:assert';
import { HARMFUL } from '../../proxy/messages.ts';
import { CHUNKINGS, joinSections, sectionsOf } from '../checks.ts';
import { INTERRUPTIONS, playExchange, SCENE_CHOICES, wireOf } from '../exchange.ts';
import { goldenSeeds, packetSeeds, streamSeeds } from '../gossip.ts';
import { ANY_BYTE, defineTarget, NO_YES } from '../target.ts';

export const target = defineTarget({
  choices: {
    ...SCENE_CHOICES,
    chunking: CHUNKINGS,
    isHasty: NO_YES,
    interruption: [undefined, ...INTERRUPTIONS],
    side: ['request', 'answer'],
    atHigh: [0, 1, 2, 3],
    atLow: ANY_BYTE,
  },
  quickRuns: 500,
  seeds: () => [
    ...[...streamSeeds(), HARMFUL].flatMap((message) =>
      SCENE_CHOICES.direction.map(
        (direction) => [joinSections(message, message), { direction, appLabels: 'own', hasQuarantine: true }] as const,
      ),
    ),
    ...packetSeeds().map((packet) => [packet, { framing: 'dskit packet' }] as const),
    ...goldenSeeds('dskit-packet', 'dskit-stream')
      .slice(0, 8)
      .map((bytes) => [bytes, { framing: 'raw', stage: 'accept' }] as const),
  ],
  run(body, { chunking, isHasty, interruption: kind, side, atHigh, atLow, ...scene }) {
    const [request = body, answer = Buffer.alloc(0)] = sectionsOf(body);
    const wire = wireOf(scene, request, answer);
    const at = (256 * atHigh + atLow) % (wire[side].length + 1);
    const outcome = playExchange(scene, wire, chunking, isHasty, kind && { kind, side, at });
    // A limit on buffered bytes is reached or not by the size of the reads.
    if (kind === undefined && !scene.hasLowLimits) deepStrictEqual(outcome, playExchange(scene, wire, [], false));
  },
});
