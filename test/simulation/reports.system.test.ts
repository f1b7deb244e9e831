/** Scenes about what is reported. Findings take minutes of simulated time to appear and to clear. */
import t from 'tap';
import { matches } from '../matches.ts';
import { playScene } from './play.ts';
import { readScene } from './scene.ts';

const SCENES: Readonly<Record<string, string>> = {
  'a rejected join to an idle pod does not count as a member that is cut off': `
    lose-api, kill traces 1 pod then wait 60`,
  'an idle pod is not reported as cut off from members that have no fence': `
    lose-image 1, stage traces label namespace then roll traces`,
  'a new pod that the kernel fallback of its peers keeps out is reported, also if its fence remembers them': `
    lose-gateway 2 killed;
    lose-image 1, kill logs 1 pod`,
  'members that leave while the fence is frozen are not suspected of being foreign': `
    wait 60 then lose-gateway 1 frozen, wait 60 then scale logs 1`,
  'suspicions during a cut-off on another node are not blamed on the network': `
    stage logs accept spec;
    lose-api then lose-api then lose-api, command logs enforce gateway 2 forced`,
  'suspicions while a fence on another node is lowered are not blamed on the network': `
    command agents label fleet 1 forced then wait 60;
    stall agents 0 app; stall agents 0 app; stall agents 2 app;
    annotate-pod agents observe then annotate-pod agents none then wait 15`,
  'a member whose outgoing connections are blocked does not blame the kernel fallback of an idle pod': `
    block traces 0 out tcp, lose-image 2`,
  "at observe, a foreign member with the ring's label that the apps refuse is not taken for a merge": `
    stage agents observe spec then wait 60;
    force-delete agents 2 early same-label then wait 60 then wait 15`,
  "a single member's old attempt to join an idle pod is not reported when that pod is replaced": `
    scale traces 1;
    kill traces 0 process then wait 600;
    roll traces`,
  'a slow moment raises no finding': `
    stall logs 1 app, stall agents 0 network`,
};

for (const [title, text] of Object.entries(SCENES)) {
  t.test(title, async (t) => {
    t.strictSame((await playScene(readScene(text), '1')).faults, []);
  });
}

t.test('a blocked gossip port is reported with its member, until the block ends', async (t) => {
  const scene = readScene('block logs 1 in tcp, block traces 2 in both, block agents 0 out tcp');
  const { faults, lines } = await playScene(scene, '1');
  t.strictSame(faults, []);
  const log = lines.map(({ text }) => text).join('\n');
  matches(t, log, /TCP connections from .* to logs-1-\w+ \(/);
  matches(t, log, /TCP connections from .* to traces-2-\w+ \(/);
  matches(t, log, /TCP connections from agents-0-\w+ to /);
});
