/** The stream engine at every stage and on every transport, with a half-close, a reset or a stall after every byte of either side. */
import t from 'tap';
import { encodeMessage } from '../../src/core/protocol/messages.ts';
import { ping } from '../core/gossip/frames.ts';
import { pushPull } from '../proxy/messages.ts';
import { playExchange, SCENE_CHOICES, type Scene, wireOf } from './exchange.ts';

const PLAIN: Scene = {
  stage: 'enforce',
  direction: 'inbound',
  framing: 'native',
  label: 'own',
  compression: 'none',
  isSealed: false,
  appLabels: 'none',
  hasShield: true,
  hasQuarantine: false,
  isAdmitted: true,
  waits: false,
  isSlow: false,
  hasLowLimits: false,
  rejectStreams: 'explain',
};

const TABLE = pushPull(['a'], Buffer.from('x'));
const PACKET = encodeMessage(ping('a'));
const WHOLE: readonly number[] = [];

/** Plays the scene whole, and then with every interruption. Each play throws if it leaves a socket, a timer, a slot or a buffered byte. */
function playAll(scene: Scene): boolean {
  const wire = wireOf(scene, scene.framing === 'dskit packet' ? PACKET : TABLE, TABLE);
  const whole = playExchange(scene, wire, WHOLE, false);
  const isDialled = whole.request !== undefined;
  for (const side of isDialled ? (['request', 'answer'] as const) : (['request'] as const)) {
    for (let at = 0; at <= wire[side].length; at++) {
      for (const kind of ['fin', 'reset', 'stall'] as const) {
        try {
          playExchange(scene, wire, WHOLE, at % 2 === 0, { kind, side, at });
        } catch (cause) {
          throw new Error(`${kind} after ${at} bytes of the ${side}: ${(cause as Error).message}`, { cause });
        }
      }
    }
  }
  return isDialled;
}

for (const framing of SCENE_CHOICES.framing.filter((one) => one !== 'raw')) {
  t.test(framing, async (t) => {
    for (const stage of SCENE_CHOICES.stage) {
      t.equal(playAll({ ...PLAIN, framing, stage }), true, `a member's stream passes at ${stage}`);
    }
    for (const stage of ['observe', 'enforce'] as const) {
      const outbound = { ...PLAIN, framing, stage, direction: 'outbound', label: 'none' } as const;
      t.equal(playAll(outbound), true, `the app's stream passes at ${stage}`);
    }
    t.equal(playAll({ ...PLAIN, framing, label: 'foreign' }), false, 'a foreign stream is rejected');
    const busy = { ...PLAIN, framing, isSealed: true, hasQuarantine: true, waits: true, isSlow: true };
    t.equal(playAll(busy), true, 'an encrypted stream passes quarantine, between slow ends');
  });
}

t.test('a step down to observe does not make a held answer wait for its own second scan', async (t) => {
  const scene: Scene = { ...PLAIN, direction: 'outbound', label: 'none', hasLowLimits: true };
  const wire = wireOf(scene, PACKET, PACKET);
  const { answer, reasons } = playExchange(scene, wire, [4], false, { kind: 'step', side: 'answer', at: 0 });
  t.equal(answer, Buffer.from(PACKET).toString('hex'));
  t.strictSame(reasons, []);
});
