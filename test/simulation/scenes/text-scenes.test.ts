/** Scenes about stage commands, pods that come and go, and what is reported. */
import t from 'tap';
import { matches } from '../../matches.ts';
import { playScene } from '../play.ts';
import { readScene } from '../scene.ts';

/** The judge checks every ring after each round, so a scene needs `expect` only to be clear about its point. */
const SCENES: Readonly<Record<string, string>> = {
  'the emergency command turns off filtering, and a manual step up lets the ring advance again': `
    command logs observe fleet 1 forced then expect logs observe;
    command logs accept fleet 2 checked then expect logs enforce`,
  'a gateway that missed the emergency command follows when it is back': `
    lose-gateway 2 frozen, command agents observe fleet 1 forced then expect agents observe`,
  'a new pod does not follow a step down that was just withdrawn': `
    command logs observe fleet 1 forced;
    command logs accept fleet 1 checked then scale logs 4 then expect logs enforce`,
  'the emergency command outlives the pods that took it': `
    command logs observe fleet 1 forced then restart logs;
    expect logs observe`,
  'the emergency command outlives the pods that took it, even if their replacements run on other nodes': `
    cluster 3 all, scale logs 1;
    command logs observe fleet 1 forced then join-node logs 0 5;
    expect logs observe`,
  'a ring returns to the stage of a step down after a lower spec': `
    command logs accept fleet 1 forced then stage logs observe spec then expect logs observe;
    stage logs auto spec then expect logs accept`,
  'the spec overrides the namespace and the values, also without a leader for a while': `
    stage logs accept values then stage logs observe namespace then stage logs label spec, lose-gateway leader killed;
    expect logs label`,
  'a ring with its own label keeps out the new owner of an address': `
    label logs red;
    recycle logs 1 plain, lose-gateway 1 wiped`,
  'a member that joined at label without a fence, and was declared dead, is back once it has one': `
    stage agents label spec;
    recycle agents 0 plain, lose-gateway 1 frozen`,
  'the address of a short-lived pod lets no foreign member in at accept, and a new pod of ours at once': `
    stage agents accept spec;
    short-lived agents 1 listed plain then short-lived agents 0 unlisted ours`,
  'the address of a force-deleted pod lets no foreign member in at accept, after a gateway has restarted': `
    stage agents accept spec;
    lose-gateway 1 killed then wait 5 then force-delete agents 1 late plain, lag-slices 5`,
  'the address of a short-lived or force-deleted pod does not let in a ring with the same label at enforce': `
    label logs red then wait 60 then lose-gateway 1 killed;
    force-delete logs 1 late same-label, short-lived agents 1 unlisted same-label, lag-slices 5`,
  'no member is lost when a pod is relabelled, or when a watch must list again': `
    relabel logs 1 1, lag-watch 1 pods relist, force-delete agents 1 early ours`,
  'no member is lost when a pod is relabelled while a watch lags, or just before the API server goes down': `
    relabel agents 1 1, lag-watch 2 pods 5;
    relabel logs 1 1 then wait 5, wait 0.1 then lose-api`,
  'a gateway that missed the emergency command follows it, although the other one has restarted': `
    lose-image 2 then command logs observe fleet 1 forced then lose-gateway 1 killed;
    expect logs observe`,
  'a gateway without the API server does not suspect a new pod of ours': `
    partition 1 api 60 then partition 1 api 20, wait 1 then scale agents 4`,
  'a gateway that was frozen keeps out the new owner of an address at accept': `
    stage logs accept spec;
    lose-gateway 1 frozen, wait 1 then recycle logs 1 plain`,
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
  'a new pod joins peers whose gateway is down, also if its fence remembers them': `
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
  "a foreign member at the address of a failed node's pod is not reported as the other half of a split": `
    stage agents observe spec;
    lose-node 1 quiet`,
  "nor is one at the address of a failed node's idle pod": `
    cluster 6 all, stage traces accept spec;
    lose-node 6 quiet`,
  'nor is it reported as cut off, if it sends no cluster label to a ring that has one': `
    cluster 4 all, label logs red;
    lose-node 4 plain`,
  'a slow moment raises no finding': `
    stall logs 1 app, stall agents 0 network`,
};

// No app waits for its fence, which is the harder case.
for (const [title, text] of Object.entries(SCENES)) {
  t.test(title, async (t) => {
    t.strictSame((await playScene(readScene(`cluster 2 none, ${text}`), '1')).faults, []);
  });
}

t.test('only an app that cannot wait meets another ring while a watch lags', async (t) => {
  const play = (waiting: string) =>
    playScene(readScene(`cluster 2 ${waiting}, lag-watch 2 pods relist, recycle agents 1 knocking`), 'r3');
  const [waiting, unfenced] = [await play('all'), await play('none')];
  t.strictSame([waiting.faults, waiting.excused, unfenced.faults], [[], [], []]);
  t.strictSame([...new Set(unfenced.excused)], ['an app that starts before its fence can meet another ring']);
});

t.test('a ring at enforce comes to no harm when nodes come and go', async (t) => {
  const text = 'cluster 3 all, join-node logs 1 150; lose-node 2 knocking; partition 1 api 60, roll agents';
  const { faults, excused } = await playScene(readScene(text), '1');
  t.strictSame([faults, excused], [[], []]);
});

t.test('a ring that a partition has split is whole again without a command', async (t) => {
  const { faults, lines } = await playScene(readScene('cluster 3 all, partition 1 nodes 60'), '1');
  const log = lines.map(({ text }) => text).join('\n');
  t.strictSame(faults, []);
  matches(t, log, /reconnected the app with agents-/);
  const lastJudgement = lines.findLast(({ text }) => /^agents: .* deaths/.test(text));
  matches(t, lastJudgement?.text, /enforce, Isolated,/);
});

t.test('a join that failed while its new pod was unknown to the gateway is retried', async (t) => {
  const text =
    'cluster 6 all; wait 60; lose-api, wait 1 then command traces observe gateway 4 forced then restart traces';
  for (const seed of ['7', '11']) t.strictSame((await playScene(readScene(text), seed)).faults, []);
});

t.test('a blocked gossip port is reported with its member, until the block ends', async (t) => {
  const scene = readScene('block logs 1 in tcp, block traces 2 in both, block agents 0 out tcp');
  const { faults, lines } = await playScene(scene, '1');
  t.strictSame(faults, []);
  const log = lines.map(({ text }) => text).join('\n');
  matches(t, log, /TCP connections from .* to logs-1-\w+ \(/);
  matches(t, log, /TCP connections from .* to traces-2-\w+ \(/);
  matches(t, log, /TCP connections from agents-0-\w+ to /);
});
