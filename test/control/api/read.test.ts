/** The rules by which every client reads a response of the admin API. */
import t from 'tap';
import * as z from 'zod';
import { boolean, essential, essentialString, number, stage, string } from '../../../src/control/api/fields.ts';
import {
  asSent,
  evidenceOf,
  isComplete,
  isIntact,
  READ_ROWS_MAX,
  readResponse,
  UNREADABLE,
} from '../../../src/control/api/read.ts';

const rowSchema = z.object({
  name: essentialString,
  stage,
  count: number,
  isUp: boolean,
  problem: string.nullable(),
  note: string.optional(),
  app: z.object({ mode: string, ports: z.array(number) }),
  totals: z.record(string, number),
});
const schema = z.object({ rows: essential(z.array(rowSchema)) });

const ROW = {
  name: 'a',
  stage: 'label',
  count: 1,
  isUp: true,
  problem: 'none',
  app: { mode: 'listen', ports: [1] },
  totals: { own: 1 },
};

function readRow(change: object) {
  const row = readResponse(rowSchema, { ...ROW, ...change });
  if (row === undefined) throw new Error('the row was skipped');
  return row;
}

t.test('a valid response is returned as it is, with unknown keys and codes', async (t) => {
  const body = { later: 1, rows: [{ extra: [], ...ROW, stage: 'later', totals: { later: 2 } }] };
  t.equal(readResponse(schema, body), body);
  t.ok(isIntact(body));
});

t.test('an invalid field is omitted or replaced, and the others are kept', async (t) => {
  const placeholders = {
    stage: UNREADABLE,
    count: Number.NaN,
    isUp: false,
    problem: null,
    note: undefined,
    app: { mode: UNREADABLE, ports: [] },
    totals: {},
  };
  for (const [key, placeholder] of Object.entries(placeholders))
    t.strictSame(readRow({ [key]: [[]] }), { ...ROW, [key]: placeholder }, key);
  t.strictSame(readRow({ totals: { own: 1, none: 'x' } }).totals, { own: 1 });
});

t.test('an invalid row is skipped', async (t) => {
  const { rows = [] } = readResponse(schema, { rows: [null, ROW, { ...ROW, name: 7 }] }) ?? {};
  t.strictSame(rows, [ROW]);
  t.notOk(isComplete(rows));
  t.ok(isComplete(readResponse(schema, { rows: [{ ...ROW, count: 'x' }] })?.rows ?? []), 'a repaired row counts');
  t.notOk(isComplete(readRow({ app: 7 }).app.ports), 'a placeholder does not');
});

t.test('a list is cut to a length that commands can handle', async (t) => {
  const { rows = [] } = readResponse(schema, { rows: Array(READ_ROWS_MAX + 1).fill(ROW) }) ?? {};
  t.strictSame([rows.length, isComplete(rows)], [READ_ROWS_MAX, false]);
});

t.test("another program's response is not read at all", async (t) => {
  for (const body of [null, 7, [], {}, { rows: 7 }, { rows: [null] }, { rows: [{}] }])
    t.equal(readResponse(schema, body), undefined, JSON.stringify(body));
  t.strictSame(readResponse(schema, { rows: [] }), { rows: [] });
});

t.test('a repaired response still has what was sent', async (t) => {
  const body = { rows: [{ ...ROW, count: 'x' }, null] };
  const response = readResponse(schema, body) ?? {};
  t.equal(asSent(response), body);
  t.notOk(isIntact(response));
});

t.test('only valid fields are evidence', async (t) => {
  const row = readRow({ isUp: 'no', note: 7, problem: undefined, app: { mode: 'listen', ports: [1, 'x'] } });
  t.strictSame(evidenceOf(row, ['name', 'count']), { name: 'a', count: 1 });
  for (const key of ['isUp', 'note', 'problem', 'app'] as const)
    t.equal(evidenceOf(row, ['name', key]), undefined, key);
  t.strictSame(evidenceOf(readRow({}), ['note']), {}, 'an optional field may be absent');
  t.equal(evidenceOf(readRow({ app: 7 }).app, ['mode']), undefined, 'a placeholder has none');
});
