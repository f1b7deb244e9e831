/** Text that other releases compare word for word. During an upgrade both releases run together, so it must not change. */
import t from 'tap';
import { STAGE_SOURCES } from '../../src/modes/gateway/stage/configured-stage.ts';
import { route } from '../../src/report/admin/routes.ts';
import { adminFence, processOf, request } from './admin/helpers.ts';
import { overviewAt, troubledFence } from './findings/scenes.ts';

t.test('the error of the admin API that has no code', async (t) => {
  const headers = { 'content-type': 'application/json', authorization: 'Bearer token' };
  const post = request('/api/v1/stage', { method: 'POST', headers, body: JSON.stringify({ stage: 'label' }) });
  const { body } = await route(processOf(adminFence()), post, '');
  t.equal(JSON.parse(body).error, 'no write token is configured');
});

t.test('names and values that look like prose', async (t) => {
  t.strictSame(STAGE_SOURCES, ['pod annotation', 'namespace annotation', 'gateway.rings', 'gateway.stage']);
  const { rings } = await overviewAt(processOf(troubledFence('enforce', [])));
  t.equal(rings[0]?.members.rows.find(({ local }) => local)?.fenceHeard, 'lately');
});
