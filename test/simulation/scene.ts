/** The text of a scene. It extends that of an ordinary day (test/days/draw.ts) with more operations, and with `then`. Pure. */

import { STAGES } from '../../src/core/policy/stage.ts';
import { SHAPES as DAY, type Operation, printOperation, readOperation, type Shape } from '../days/draw.ts';

/** `traces` has an idle pod. Only `logs` repeats its join. */
export const RINGS = ['traces', 'logs', 'agents'] as const;
/** Taken modulo the number of nodes. */
export const NODES = ['1', '2', '3', '4', '5', '6'];

const PODS = ['0', '1', '2', '3'];

const NEW_OWNERS = ['ours', 'quiet', 'knocking', 'plain', 'same-label'];
const WATCHED = ['pods', 'pods', 'pods', 'endpointslices', 'namespaces', 'gossiprings'];

const onRings = (shape: Shape): Shape => ({ ...shape, rings: RINGS });

/** README.md says what each does. Those with the weight 0 are never drawn. */
export const SHAPES = {
  scale: onRings(DAY.scale),
  roll: onRings(DAY.roll),
  restart: onRings(DAY.restart),
  kill: onRings(DAY.kill),
  recycle: onRings(DAY.recycle),
  label: DAY.label,
  stage: onRings(DAY.stage),
  lower: onRings(DAY.lower),
  'stage-all': DAY['stage-all'],
  'cut-power': { ...DAY['cut-power'], words: [NODES] },
  upgrade: DAY.upgrade,
  'lose-gateway': { ...DAY['lose-gateway'], words: [[...NODES, 'leader', 'leader'], DAY['lose-gateway'].words[1]] },
  'lose-image': { ...DAY['lose-image'], words: [NODES] },
  'lose-api': DAY['lose-api'],
  command: { weight: 12, rings: RINGS, words: [STAGES, ['fleet', 'fleet', 'gateway'], NODES, ['forced', 'checked']] },
  'annotate-pod': { weight: 2, rings: RINGS, words: [[...STAGES, 'none', 'none']] },
  'set-clock': { weight: 2, words: [NODES, ['-3600', '-10', '0', '+10', '+3600']] },
  block: { weight: 3, rings: RINGS, words: [PODS, ['in', 'out', 'peer'], ['tcp', 'udp', 'both']] },
  stall: { weight: 2, rings: RINGS, words: [PODS, ['app', 'network']] },
  'short-lived': { weight: 4, rings: RINGS, words: [PODS, ['listed', 'unlisted'], NEW_OWNERS] },
  'force-delete': { weight: 4, rings: RINGS, words: [PODS, ['early', 'late'], NEW_OWNERS] },
  relabel: { weight: 1, rings: RINGS, words: [PODS, ['0.1', '1']] },
  'lag-watch': { weight: 6, words: [NODES, WATCHED, ['1', '5', 'relist']] },
  'lag-slices': { weight: 2, words: [['1', '5', '15']] },
  'join-node': { weight: 4, rings: RINGS, words: [PODS, ['5', '30', '150', '900']] },
  'new-release': { weight: 1, rings: RINGS, words: [['alone', 'dialled', 'dialled']] },
  'lose-node': { weight: 3, words: [NODES, ['none', 'quiet', 'knocking', 'plain']] },
  partition: { weight: 3, words: [NODES, ['nodes', 'api'], ['20', '60']] },
  cluster: { weight: 0, words: [NODES.slice(1), ['all', 'some', 'none']] },
  older: { weight: 0, rings: RINGS, words: [] },
  uninstall: { weight: 0, words: [] },
  wait: { weight: 0, words: [['0.1', '1', '5', '15', '60', '600']] },
  expect: { weight: 0, rings: RINGS, words: [STAGES] },
} as const satisfies Record<string, Shape>;

export type SceneKind = keyof typeof SHAPES;
export const STAGE_KINDS: readonly SceneKind[] = ['command', 'stage', 'lower', 'annotate-pod', 'stage-all'];
export const NETWORK_KINDS: readonly SceneKind[] = ['block', 'stall'];

export type SceneOperation = Operation<SceneKind>;
/** Operations that run one after the other. */
export type Sequence = readonly SceneOperation[];
/** Sequences that run at the same time. All rings are judged after each round. */
export type SceneRound = readonly Sequence[];
export type Scene = readonly SceneRound[];

export function readScene(text: string): Scene {
  const readSequence = (part: string): Sequence => part.split(/\sthen\s/).map((one) => readOperation(one, SHAPES));
  return text.split(';').map((round) => round.split(',').map(readSequence));
}

export function printSceneRound(round: SceneRound): string {
  return round.map((sequence) => sequence.map(printOperation).join(' then ')).join(', ');
}

export function printScene(scene: Scene): string {
  return scene.map(printSceneRound).join('; ');
}
