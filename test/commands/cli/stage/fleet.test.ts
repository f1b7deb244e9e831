/** Whom `stage --fleet` contacts, and when it succeeds. stage.system.test.ts covers real sockets and time limits. */
import t, { type Test } from 'tap';
import { CliError, EXIT } from '../../../../src/base/process/exit.ts';
import { openFleet, stepFleet } from '../../../../src/commands/cli/stage/fleet.ts';
import type { FleetFlags } from '../../../../src/commands/cli/stage/fleet-members.ts';
import type { AdoptionMember } from '../../../../src/control/api/adoption.ts';
import type { FenceResult } from '../../../../src/control/api/stage-change.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { fenceResult } from '../../../control/api/samples.ts';

const [LOCAL, PEER] = ['127.0.0.1', '192.0.2.2'];
const FLAGS = { admin: `http://${LOCAL}:9746`, token: 'a-token-of-sixteen-characters' };

/** A list has one entry for each fence of the ring in that process. */
type Reply = readonly Partial<FenceResult>[] | 'silent' | 'forbidden';

/** A ring at `accept`, with the member `a` at LOCAL and `b` at PEER. */
interface Scene {
  /** What the local fence knows about `b`. By default, it is alive and listed. */
  readonly member?: Partial<AdoptionMember>;
  /** What the admin API at PEER responds to a check, and by default also to the change. */
  readonly reply?: Reply;
  readonly replyToChange?: Reply;
  /** Whether `b` is listed only after the local fence has changed its stage. */
  readonly joinsLate?: boolean;
  readonly stopsAfterChange?: boolean;
  readonly membersTotal?: number;
  readonly flags?: Partial<FleetFlags>;
}

/** Runs a command with a mock of `fetch`, and returns the addresses that were asked to change their stage. */
async function run(t: Test, scene: Scene, command: (flags: FleetFlags) => Promise<number>) {
  const { reply = [{}], replyToChange = reply, joinsLate = false } = scene;
  const changed: string[] = [];
  const sequences = new Set<string | null>();
  const adoption = () => {
    const alive = { state: 'alive', inDns: true, foreignLabel: null };
    const peer = { ...alive, name: 'b', address: PEER, ...scene.member };
    const members = [{ ...alive, name: 'a', address: LOCAL }, ...(joinsLate && changed.length === 0 ? [] : [peer])];
    const fence = {
      name: 'traces',
      cluster: 'blue',
      label: '626c7565',
      ringKey: '626c7565',
      member: 'a',
      stage: 'accept',
    };
    return { fences: [{ ...fence, members, membersTotal: scene.membersTotal ?? members.length }] };
  };
  const fetched = t.capture(globalThis, 'fetch', async ({ hostname, searchParams }: URL, { body }: RequestInit) => {
    const isLocal = hostname === LOCAL;
    if (body === undefined) {
      if (isLocal && scene.stopsAfterChange && changed.length > 0) throw new Error('connection refused');
      return Response.json(adoption());
    }
    const { stage, check } = JSON.parse(String(body));
    if (!check) {
      changed.push(hostname);
      sequences.add(searchParams.get('sequence'));
    }
    const ofPeer = check ? reply : replyToChange;
    const rows = isLocal ? [{}] : ofPeer;
    if (rows === 'silent') throw new Error('connection refused');
    if (rows === 'forbidden') return Response.json({ error: 'forbidden' }, { status: 403 });
    return Response.json({ fences: rows.map((row) => fenceResult({ member: isLocal ? 'a' : 'b', stage, ...row })) });
  });
  const written = t.capture(process.stdout, 'write', () => true);
  try {
    const code = await command({ ...FLAGS, ...scene.flags }).catch((error) => {
      if (error instanceof CliError) return error.exitCode;
      throw error;
    });
    return { outcome: [code === EXIT.ok ? 'succeeds' : 'fails', changed.sort()], sequences: [...sequences] };
  } finally {
    written.restore();
    fetched.restore();
  }
}

const stepTo = (stage: Stage) => (flags: FleetFlags) => stepFleet(stage, flags);

const CONFIRMED = ['succeeds', [LOCAL, PEER]];
const SKIPPED = ['succeeds', [LOCAL]];
const UNCONFIRMED = ['fails', [LOCAL, PEER]];
const REFUSED = ['fails', []];

const GONE = { state: 'dead', inDns: false };
const NOT_IN_GOSSIP = { name: null, state: null };
const UNSAFE = { error: 'it is not safe', final: true };

t.test('no fence changes its stage unless every expected member agrees', async (t) => {
  const scenes: readonly [string, Scene, unknown][] = [
    ['all agree', {}, CONFIRMED],
    ['one refuses', { reply: [UNSAFE] }, REFUSED],
    ['another fence of its process refuses', { reply: [{}, { member: 'c', ...UNSAFE }] }, REFUSED],
    ['one is still starting', { reply: [{ error: 'starting', code: 'starting', member: null }] }, CONFIRMED],
    ["one does not know its member's name", { reply: [{ member: null }] }, CONFIRMED],
    ['an alive member is silent', { member: { inDns: false }, reply: 'silent' }, REFUSED],
    ['a dead member is listed and silent', { member: { state: 'dead' }, reply: 'silent' }, REFUSED],
    ['a dead member is silent', { member: GONE, reply: 'silent' }, SKIPPED],
    ['a member that has left is silent', { member: { ...GONE, state: 'left' }, reply: 'silent' }, SKIPPED],
    ["a dead member's fence rejects the request", { member: GONE, reply: 'forbidden' }, REFUSED],
    ['a foreign member', { member: { foreignLabel: 'red' }, reply: [UNSAFE] }, SKIPPED],
    ['a quarantined member', { member: { quarantined: true }, reply: [UNSAFE] }, SKIPPED],
    ["the address has another ring's fence", { reply: [] }, SKIPPED],
    ["the address has another member's fence", { reply: [{ member: 'c' }] }, REFUSED],
    ["a dead member's address has another member's fence", { member: GONE, reply: [{ member: 'c' }] }, CONFIRMED],
    ['the list of members is incomplete', { membersTotal: 3 }, REFUSED],
    ['there is no token', { flags: { token: undefined } }, REFUSED],
    ['there is no token and no other fence', { flags: { token: undefined }, member: { foreignLabel: 'red' } }, SKIPPED],
    ['a forced step up has a silent member', { flags: { force: true }, reply: 'silent' }, REFUSED],
  ];
  for (const [what, scene, expected] of scenes)
    t.strictSame((await run(t, scene, stepTo('label'))).outcome, expected, what);
});

t.test('the command fails if a fence that agreed does not confirm the change', async (t) => {
  const scenes: readonly [string, Scene][] = [
    ['it refuses', { replyToChange: [UNSAFE] }],
    ['it stays at its stage', { replyToChange: [{ stage: 'accept' }] }],
    ['it is silent', { replyToChange: 'silent' }],
    ['it is silent, and gossip calls it dead', { member: GONE, replyToChange: 'silent' }],
    ['the output is JSON', { replyToChange: 'silent', flags: { json: true } }],
  ];
  for (const [what, scene] of scenes) t.strictSame((await run(t, scene, stepTo('label'))).outcome, UNCONFIRMED, what);
});

t.test('a step down goes ahead without a silent member only if it is forced', async (t) => {
  t.strictSame((await run(t, { reply: 'silent' }, stepTo('observe'))).outcome, REFUSED);
  const forced = await run(t, { reply: 'silent', flags: { force: true } }, stepTo('accept'));
  t.strictSame(forced.outcome, ['fails', [LOCAL]], 'the command still reports that member');
});

t.test('a command is numbered above the last one that any fence knows', async (t) => {
  const { sequences } = await run(t, { reply: [{ lastOrder: { sequence: 7, atMs: 1 } }] }, stepTo('label'));
  t.strictSame(sequences, ['8']);
});

t.test('a member that joins during the change must confirm too, once it can have a fence', async (t) => {
  const scenes: readonly [string, Scene, unknown][] = [
    ['it confirms', {}, CONFIRMED],
    ['it gossips, and is silent', { reply: 'silent' }, UNCONFIRMED],
    ['it does not gossip yet, and is silent', { member: NOT_IN_GOSSIP, reply: 'silent' }, CONFIRMED],
    ['it does not gossip yet, and rejects the request', { member: NOT_IN_GOSSIP, reply: 'forbidden' }, UNCONFIRMED],
    ['it does not gossip yet, and refuses the change', { member: NOT_IN_GOSSIP, reply: [UNSAFE] }, UNCONFIRMED],
    ['it is foreign', { member: { foreignLabel: 'red' } }, SKIPPED],
    ['no fence can list it', { stopsAfterChange: true }, ['fails', [LOCAL]]],
  ];
  for (const [what, scene, expected] of scenes)
    t.strictSame((await run(t, { ...scene, joinsLate: true }, stepTo('label'))).outcome, expected, what);
  const { outcome } = await run(t, { stopsAfterChange: true }, stepTo('label'));
  t.strictSame(outcome, CONFIRMED, 'another fence lists the members if the first has stopped');
});

t.test('the emergency command lowers every fence that it can reach, and does not trust gossip', async (t) => {
  const scenes: readonly [string, Scene, unknown][] = [
    ['all confirm', {}, CONFIRMED],
    ['a fence cannot go below accept', { reply: [{ stage: 'accept' }] }, CONFIRMED],
    ['a fence stays at label', { reply: [{ stage: 'label' }] }, UNCONFIRMED],
    ['an alive member is silent', { member: { inDns: false }, reply: 'silent' }, UNCONFIRMED],
    ['a dead member is listed and silent', { member: { state: 'dead' }, reply: 'silent' }, UNCONFIRMED],
    ['a dead member is silent', { member: GONE, reply: 'silent' }, CONFIRMED],
    ['a quarantined member', { member: { quarantined: true, inDns: false } }, CONFIRMED],
    ['a listed member seems foreign', { member: { foreignLabel: 'red' } }, CONFIRMED],
    ['a foreign member', { member: { foreignLabel: 'red', inDns: false } }, SKIPPED],
    ['there is no token', { flags: { token: undefined } }, REFUSED],
  ];
  for (const [what, scene, expected] of scenes) t.strictSame((await run(t, scene, openFleet)).outcome, expected, what);
});
