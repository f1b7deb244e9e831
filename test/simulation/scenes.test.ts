/** Scenes about stages and membership. */
import t from 'tap';
import { matches } from '../matches.ts';
import { playScene } from './play.ts';
import { readScene } from './scene.ts';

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
  'a gateway that missed the emergency command follows it, although the other one has restarted': `
    lose-image 2 then command logs observe fleet 1 forced then lose-gateway 1 killed;
    expect logs observe`,
  'a slow command does not undo the emergency command that has overtaken it': `
    lose-gateway 2 frozen,
    wait 15 then command logs accept fleet 1 forced,
    wait 15 then wait 1 then wait 1 then command logs observe fleet 1 forced;
    expect logs observe`,
  'the emergency command outlives the pods that took it': `
    command logs observe fleet 1 forced then restart logs;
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
  "a ring's first fleet command raises a new pod, although a gateway has not reported that it took the command": `
    stage traces observe namespace;
    lower traces label gateway then command traces label fleet 1 forced then lose-gateway 2 frozen,
    recycle traces 0 quiet`,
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
};

for (const [title, text] of Object.entries(SCENES)) {
  t.test(title, async (t) => {
    t.strictSame((await playScene(readScene(text), '1')).faults, []);
  });
}

t.test('without gateways a recycled address merges two rings, and the judge says so', async (t) => {
  const { faults, played } = await playScene(readScene('uninstall then recycle logs 1 knocking; roll logs'), '1');
  matches(t, faults.join('\n'), /^logs: FOREIGN: the ring has heir-of-logs-/m);
  matches(t, faults.join('\n'), /^logs: VERDICT: it is \w+, and the members' tables say Merged/m);
  t.equal(played.length, 1, 'the first round with a fault ends the scene');
});
