/** The server's responses match the contract exactly: every key is declared, and every value has the declared type. */
import assert from 'node:assert/strict';
import t from 'tap';
import type * as z from 'zod';
import { adoptionSchema, briefAdoptionSchema } from '../../../src/control/api/adoption.ts';
import { errorSchema } from '../../../src/control/api/error.ts';
import { membersSchema } from '../../../src/control/api/members.ts';
import { briefOverviewSchema, overviewSchema } from '../../../src/control/api/overview.ts';
import { peersSchema, rejectionsSchema } from '../../../src/control/api/peers.ts';
import { readResponse } from '../../../src/control/api/read.ts';
import { rejoinSchema } from '../../../src/control/api/rejoin.ts';
import { retireSchema } from '../../../src/control/api/retire.ts';
import { fenceChangeSchema, ringChangeSchema, stageRefusalSchema } from '../../../src/control/api/stage-change.ts';
import { statusResponseSchema } from '../../../src/control/api/status.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { START_MS } from '../../core/gossip/frames.ts';
import { mergedRing } from '../../core/gossip/merged-ring.ts';
import { overNodes, TROUBLES, troubledFence } from '../findings/scenes.ts';
import { ALL_SYMPTOMS, fenceWithSymptoms } from '../findings/symptoms.ts';
import { fenceOf, gatewayState, podState } from './gateway-state.ts';
import { heldSidecar } from './held.ts';
import { adminFence, processOf } from './helpers.ts';
import { responseOf } from './responses.ts';

const GET_SCHEMAS: Readonly<Record<string, z.ZodType>> = {
  '/api/v1/status': statusResponseSchema,
  '/api/v1/overview': overviewSchema,
  '/api/v1/overview?brief=true': briefOverviewSchema,
  '/api/v1/adoption': adoptionSchema,
  '/api/v1/adoption?brief=true': briefAdoptionSchema,
  '/api/v1/members': membersSchema,
  '/api/v1/peers': peersSchema,
  '/api/v1/rejections': rejectionsSchema,
};
const POST_PATHS = ['/api/v1/stage', '/api/v1/rejoin', '/api/v1/retire'];

/** zod's `parse` refuses unknown values of an enum, and drops undeclared keys. */
function assertExact(schema: z.ZodType, body: unknown): void {
  assert.deepEqual(schema.parse(body), body);
  assert.equal(readResponse(schema, body), body);
}

/** A fence that rejects traffic, and whose next stage would cut off a member. */
const blockedFence = () => fenceOf('a', 'blue', [['b', '10.0.0.2']], false);

async function processes(): Promise<Readonly<Record<string, ProcessState>>> {
  const merged = adminFence({ context: { now: () => START_MS + 60_000 }, inspection: { gossip: mergedRing() } });
  const nodes = [troubledFence('accept', ['merged']), fenceWithSymptoms(ALL_SYMPTOMS, [], 1)];
  const { gateways } = await overNodes(nodes, { hasSilentNode: true });
  const pods = () => [podState({ rings: ['blue'] }), podState({ name: 'default/b', state: 'alone', why: 'opted out' })];
  return {
    ...Object.fromEntries(TROUBLES.map((trouble) => [trouble, processOf(troubledFence('accept', [trouble]))])),
    ...Object.fromEntries(gateways.map((gateway) => [`gateway ${gateway.gateway.node}`, gateway])),
    'a healthy sidecar': processOf(troubledFence('enforce', [])),
    'a sidecar that was down': heldSidecar({ ms: 20_000 }),
    'merged hash rings': processOf(merged),
    'a gateway without a leader': { ...processOf(blockedFence()), gateway: gatewayState({ pods }) },
  };
}

t.test('the responses to GET requests', async (t) => {
  for (const [name, state] of Object.entries(await processes())) {
    for (const [path, schema] of Object.entries(GET_SCHEMAS)) assertExact(schema, await responseOf(state, path));
    t.pass(name);
  }
});

t.test('the responses to stage requests', async (t) => {
  const label = Buffer.from('blue').toString('hex');
  const requests: readonly (readonly [z.ZodType, object])[] = [
    [stageRefusalSchema, { stage: 'accept' }],
    [fenceChangeSchema, { stage: 'accept', force: true }],
    [ringChangeSchema, { stage: 'accept', label }],
    [ringChangeSchema, { stage: 'accept', label, check: true }],
    [ringChangeSchema, { stage: 'accept', label, force: true }],
    [errorSchema, { stage: 'later' }],
  ];
  for (const [schema, body] of requests) {
    assertExact(schema, await responseOf(processOf(blockedFence()), '/api/v1/stage?fleet=1&sequence=1', body));
    t.pass(JSON.stringify(body));
  }
});

t.test('the responses to a rejoin and to retiring a gateway', async (t) => {
  const rejoin = async () => [{ name: 'b', address: '10.0.0.2', outcome: 'joined', why: undefined } as const];
  const state = {
    ...processOf(changed(adminFence(), { adoption: { rejoin } })),
    retire: async () => ['default/a: no such namespace'],
  };
  assertExact(rejoinSchema, await responseOf(state, '/api/v1/rejoin', {}));
  assertExact(retireSchema, await responseOf(state, '/api/v1/retire', {}));
  t.pass();
});

t.test('this file covers every route', async (t) => {
  const listed = String(await responseOf(processOf(), '/')).match(/\/api\/v1\/\w+(?= +\w)/g) ?? [];
  const others = listed.filter((path) => !(path in GET_SCHEMAS) && !POST_PATHS.includes(path));
  // The events carry the overview, and the report is a message between gateways.
  t.strictSame(others, ['/api/v1/events', '/api/v1/report']);
});
