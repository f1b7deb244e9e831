/** Scenes that are too slow for the quick tier: rare sequences of stage commands, and what is reported. */
import t from 'tap';
import { matches } from '../matches.ts';
import { playScene } from './play.ts';
import { readScene } from './scene.ts';

const SCENES: Readonly<Record<string, string>> = {
  'a gateway that missed the emergency command follows it, although the other one has restarted': `
    lose-image 2 then command logs observe fleet 1 forced then lose-gateway 1 killed;
    expect logs observe`,
  'a slow command does not undo the emergency command that has overtaken it': `
    lose-gateway 2 frozen,
    wait 15 then command logs accept fleet 1 forced,
    wait 15 then wait 1 then wait 1 then command logs observe fleet 1 forced;
    expect logs observe`,
  'the emergency command outlives the replacement of its pods and of the only gateway that knows it': `
    scale agents 1;
    command agents observe fleet 1 forced then lose-gateway 1 deleted, scale agents 0;
    scale agents 3 then expect agents observe`,
  'a step up outlives the pods that took it': `
    stage-all label;
    command agents enforce fleet 2 checked then scale agents 0 then expect agents enforce`,
  'the emergency command outlives a moment in which only an annotated pod runs': `
    scale logs 2 then wait 15;
    command logs accept fleet 1 forced then annotate-pod logs label then wait 5 then recycle logs 1 quiet then wait 60`,
  'the emergency command outlives an annotation that has raised the only gossiping pod, and an idle pod with it': `
    scale traces 1 then wait 60;
    command traces observe fleet 1 forced then wait 15 then annotate-pod traces accept then wait 60;
    annotate-pod traces none then wait 60 then expect traces accept;
    command traces label fleet 1 checked then expect traces enforce`,
  'a step down at one gateway outlives a fleet command that raises only another fence to that stage': `
    command agents label gateway 1 forced then command agents accept gateway 2 forced then wait 60;
    command agents label fleet 1 checked then wait 60 then wait 60 then expect agents label`,
  "a ring's first fleet command raises a new pod, although a gateway has not reported that it took the command": `
    stage traces observe namespace;
    lower traces label gateway then command traces label fleet 1 forced then lose-gateway 2 frozen,
    recycle traces 0 quiet`,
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
