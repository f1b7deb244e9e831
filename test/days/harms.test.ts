import { readFileSync } from 'node:fs';
import t from 'tap';
import { type Fault, type Harm, type HarmKind, judgeHarms, type Member, mustEnd } from './harms.ts';
import { LIMITS } from './limits.ts';

const SECOND_MS = 1_000;

/** By default, it has run on a node of its own since long before any fault. */
function member(pod: string, change: Partial<Member> = {}): Member {
  const { sandboxMs = 0 } = change;
  const ring = pod.replace(/-\d$/, '');
  const times = { createdMs: sandboxMs, sandboxMs };
  return { ring, pod, node: `node${pod.at(-1)}`, label: '', ...times, canWait: true, ...change };
}

const [A, B, C] = ['logs-1', 'logs-2', 'logs-3'].map((pod) => member(pod)) as [Member, Member, Member];
const HEIR = member('heir-9');

function harm(kind: HarmKind, one: Member, observer: Member, fromS = 110, untilS = fromS): Harm {
  return {
    kind,
    member: one,
    observer,
    ringMembers: [A, B, C],
    haveMet: true,
    fromMs: fromS * SECOND_MS,
    untilMs: untilS * SECOND_MS,
  };
}

function fault(kind: Fault['kind'], scope: Partial<Fault> = {}, untilS = 120): Fault {
  return { kind, ...scope, fromMs: 100 * SECOND_MS, untilMs: untilS * SECOND_MS };
}

const isExcused = (harms: Harm | readonly Harm[], ...faults: readonly Fault[]): boolean =>
  judgeHarms([harms].flat(), faults).faults.length === 0;

t.test('a harm without a fault is reported with its members and its time', async (t) => {
  t.strictSame(judgeHarms([harm('foreign', HEIR, A, 110, 123), harm('leaked', A, HEIR)], []), {
    faults: [
      'logs: FOREIGN: logs-1 listed heir-9 from 110.0 s to 123.0 s',
      'logs: FOREIGN: the foreign member heir-9 learned of logs-1 at 110.0 s',
    ],
    excused: [],
  });
});

t.test('a network fault excuses only the member that it touches, and only for a while', async (t) => {
  const block = fault('network', { pod: A.pod });
  t.strictSame(judgeHarms([harm('declared_dead', A, B)], [block]).excused, ["the network drops a member's gossip"]);
  t.notOk(isExcused(harm('declared_dead', B, A), block));
  const inTwin = harm('declared_dead', member('twin-logs-2'), member('twin-logs-1'), 170);
  t.ok(isExcused([harm('declared_dead', B, A), inTwin], block));
  t.notOk(isExcused([harm('declared_dead', C, A), inTwin], block));
  t.notOk(isExcused(harm('outside', B, C), block));
  t.notOk(isExcused(harm('declared_dead', A, B, 99), block));
  t.ok(isExcused(harm('outside', B, A, 110, 180), block));
  t.notOk(isExcused(harm('outside', B, A, 110, 181), block));
});

t.test('a partition excuses only the deaths across it', async (t) => {
  const partition = fault('network', { node: A.node });
  t.ok(isExcused(harm('declared_dead', B, A, 122), partition));
  t.notOk(isExcused(harm('declared_dead', B, A, 150), partition));
  t.notOk(isExcused(harm('declared_dead', B, C), partition));
});

t.test('the twin excuses only the loss of the same member at about the same time', async (t) => {
  const death = harm('declared_dead', A, B);
  const inTwin = (pod: string, atS: number, label = '') =>
    harm('declared_dead', member(pod, { label }), member('twin-logs-2'), atS);
  t.ok(isExcused([death, inTwin('twin-logs-1', 130)]));
  t.notOk(isExcused([death, inTwin('twin-logs-3', 110)]));
  t.notOk(isExcused([death, inTwin('twin-logs-1', 141)]));
  t.notOk(isExcused([death, inTwin('twin-logs-1', 110, 'red')]), 'fences at enforce survive a label rollout');
  t.ok(isExcused([death, inTwin('twin-logs-1', 110, 'red')], fault('below_enforce')));
});

t.test('an outage excuses a new app only if it could not wait, and no other member', async (t) => {
  const faults = [fault('pods_unseen', { node: 'node4' }), fault('address_reused')];
  const waiting = member('logs-4', { sandboxMs: 105 * SECOND_MS });
  const unfenced = { ...waiting, canWait: false };
  t.ok(isExcused([harm('declared_dead', unfenced, A), harm('foreign', HEIR, unfenced)], ...faults));
  t.notOk(isExcused(harm('declared_dead', waiting, A), ...faults));
  t.notOk(isExcused(harm('foreign', HEIR, waiting), ...faults));
  t.notOk(isExcused(harm('foreign', HEIR, A), ...faults));
  t.notOk(isExcused(harm('declared_dead', A, B), ...faults));
  const longOutage = fault('pods_unseen', { node: 'node4' }, 800);
  t.notOk(isExcused(harm('outside', waiting, A, 710), longOutage), 'the wait has no timeout');
});

t.test('a gateway that is down excuses only the limits of the kernel fallback', async (t) => {
  const down = fault('gateway_down', { node: A.node });
  const newcomer = member('logs-4', { sandboxMs: 105 * SECOND_MS });
  t.notOk(isExcused(harm('declared_dead', A, B), down));
  const noProof = fault('gateway_down', { node: newcomer.node });
  t.notOk(isExcused(harm('declared_dead', newcomer, A), down));
  t.ok(isExcused(harm('declared_dead', newcomer, A), down, noProof));
  t.notOk(isExcused(harm('declared_dead', newcomer, B), down, noProof));
  t.notOk(isExcused(harm('declared_dead', { ...newcomer, sandboxMs: 130 * SECOND_MS }, A, 140), down, noProof));
  t.ok(isExcused(harm('declared_dead', A, { ...B, label: 'red' }), down));
  t.ok(isExcused(harm('leaked', B, HEIR), down, fault('address_reused')));
  t.notOk(isExcused(harm('foreign', HEIR, A), down, fault('address_reused')));
});

t.test('at enforce, a reused address excuses no foreign member', async (t) => {
  const faults = [fault('address_reused'), fault('pods_linger', { node: 'node7' }), fault('network')];
  for (const merge of [harm('foreign', HEIR, A), harm('leaked', A, HEIR)]) {
    t.notOk(isExcused(merge, ...faults));
    t.notOk(isExcused(merge, ...faults, fault('at_observe', { ring: 'agents' })));
    t.ok(isExcused(merge, ...faults, fault('below_enforce')));
    t.ok(isExcused(merge, fault('at_observe')));
  }
});

t.test('only a power cut or observe excuses a foreign hash ring instance that stays', async (t) => {
  const leftover = harm('leftover', HEIR, A);
  t.notOk(isExcused(leftover, fault('gateway_down'), fault('address_reused'), fault('below_enforce')));
  t.ok(isExcused(leftover, fault('power_cut', { node: 'node4' })));
  t.ok(isExcused(leftover, fault('at_observe')));
  t.notOk(isExcused(harm('foreign', HEIR, A), fault('power_cut')));
});

t.test('a simultaneous start excuses only members that have never met', async (t) => {
  const gap = harm('outside', A, B);
  t.ok(isExcused({ ...gap, haveMet: false }, fault('joint_start', { ring: 'logs' })));
  t.notOk(isExcused({ ...gap, haveMet: false }, fault('joint_start', { ring: 'agents' })));
  t.notOk(isExcused(gap, fault('joint_start', { ring: 'logs' })));
});

t.test('a harm may last only while its cause does, and only if no fix can end it', async (t) => {
  const NEVER = Number.POSITIVE_INFINITY;
  const newcomer = member('logs-4', { sandboxMs: 105 * SECOND_MS, canWait: false });
  const gap = harm('outside', newcomer, A, 110, NEVER);
  const mayLast = (...faults: readonly Fault[]) => mustEnd('logs', [gap], faults).length === 0;
  t.strictSame(mustEnd('logs', [gap], []), ['LOST: logs-1 lacked logs-4 at the end of the round']);
  t.strictSame(mustEnd('agents', [gap], []), []);
  const unfenced = fault('gateway_down', { node: newcomer.node }, NEVER);
  t.ok(mayLast(fault('gateway_down', { node: A.node }, NEVER), unfenced));
  t.notOk(mayLast(fault('gateway_down', { node: A.node }), unfenced), 'the gateway is back');
  t.notOk(mayLast(unfenced), 'a lower stage lets the member in');
  t.notOk(mayLast(unfenced, fault('address_reused', {}, NEVER)), 'a reused address does not change that');
  for (const kind of ['tls', 'stages_apart'] as const) t.notOk(mayLast(fault(kind, {}, NEVER)), kind);
  const inTwin = (pod: string) => harm('outside', member(pod), member('twin-logs-1'), 110, NEVER);
  t.equal(mustEnd('logs', [gap, inTwin('twin-logs-4')], []).length, 0);
  t.equal(mustEnd('logs', [gap, inTwin('twin-logs-2')], []).length, 1);
  t.equal(mustEnd('logs', [{ ...gap, observer: B }, inTwin('twin-logs-4')], []).length, 1);
});

t.test('a forced stage excuses a member on another node only while its gateway cannot follow', async (t) => {
  const forced = fault('stages_apart', { ring: 'logs', node: A.node });
  const death = harm('declared_dead', C, B);
  t.notOk(isExcused(death, forced));
  t.notOk(isExcused(death, fault('pods_unseen', { node: C.node })));
  t.ok(isExcused(death, forced, fault('pods_unseen', { node: C.node })));
  t.notOk(isExcused(death, { ...forced, ring: 'agents' }, fault('pods_unseen', { node: C.node })));
});

t.test('every row names a section of the manual, unless the harm also happens without fences', async (t) => {
  for (const [file = '', anchor] of LIMITS.flatMap(({ page }) => (page === undefined ? [] : [page.split('#')]))) {
    const headings = readFileSync(file, 'utf8').match(/(?<=^#+ ).*/gm) ?? [];
    const anchors = headings.map((text) =>
      text
        .toLowerCase()
        .replace(/[^\w ]/g, '')
        .replaceAll(' ', '-'),
    );
    t.ok(anchors.includes(anchor ?? ''), `${file}#${anchor}`);
  }
});
