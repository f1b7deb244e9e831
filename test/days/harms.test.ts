import { readFileSync } from 'node:fs';
import t from 'tap';
import { type Fault, type Harm, type HarmKind, judgeHarms, type Member } from './harms.ts';
import { LIMITS } from './limits.ts';

const SECOND_MS = 1_000;

/** By default, it has run on a node of its own since long before any fault. */
function member(pod: string, change: Partial<Member> = {}): Member {
  const { sandboxMs = 0 } = change;
  const ring = pod.replace(/-\d$/, '');
  const times = { createdMs: sandboxMs, sandboxMs };
  return { ring, pod, node: `node${pod.at(-1)}`, label: '', ...times, canWait: true, isFirstSandbox: true, ...change };
}

const [A, B, C] = ['logs-1', 'logs-2', 'logs-3'].map((pod) => member(pod)) as [Member, Member, Member];
const HEIR = member('heir-9');

function harm(kind: HarmKind, one: Member, observer: Member, fromS = 110, untilS = fromS): Harm {
  return {
    kind,
    member: one,
    observer,
    ringMembers: [A, B, C],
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
  t.strictSame(
    [700, 710].map((atS) => isExcused(harm('outside', waiting, A, atS), longOutage)),
    [false, true],
  );
});

t.test('a gateway that is down excuses only the limits of the kernel fallback', async (t) => {
  const down = fault('gateway_down', { node: A.node });
  const newcomer = member('logs-4', { sandboxMs: 105 * SECOND_MS });
  t.notOk(isExcused(harm('declared_dead', A, B), down));
  t.ok(isExcused(harm('declared_dead', newcomer, A), down));
  t.notOk(isExcused(harm('declared_dead', newcomer, B), down));
  t.notOk(isExcused(harm('declared_dead', { ...newcomer, sandboxMs: 130 * SECOND_MS }, A, 140), down));
  t.ok(isExcused(harm('declared_dead', A, { ...B, label: 'red' }), down));
  t.ok(isExcused(harm('leaked', B, HEIR), down, fault('address_reused')));
  t.notOk(isExcused(harm('foreign', HEIR, A), down, fault('address_reused')));
});

t.test('at enforce, a reused address excuses no foreign member', async (t) => {
  const faults = [fault('address_reused'), fault('pods_linger', { node: 'node7' }), fault('network')];
  for (const merge of [harm('foreign', HEIR, A), harm('leaked', A, HEIR)]) {
    t.notOk(isExcused(merge, ...faults));
    t.notOk(isExcused(merge, ...faults, fault('open', { ring: 'agents' })));
    t.ok(isExcused(merge, ...faults, fault('below_enforce')));
    t.ok(isExcused(merge, fault('open')));
  }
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
