/** The main scenes about stages and membership. scenes.system.test.ts has the others. */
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
  'the emergency command outlives the pods that took it': `
    command logs observe fleet 1 forced then restart logs;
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
