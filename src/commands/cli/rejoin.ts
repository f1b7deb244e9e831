/** `ringfence rejoin`: makes a fence join the halves of a split ring, and prints the outcome for each member. */
import { CliError, EXIT } from '../../base/process/exit.ts';
import { groupBy } from '../../base/process/group-by.ts';
import { paragraph } from '../../base/terminal/layout.ts';
import { print, Refusal } from '../../base/terminal/print.ts';
import { toned } from '../../base/terminal/text.ts';
import { callAdmin, type Fields, fieldsOf, listOf, textOf } from './client/admin.ts';
import { findRing, type RingChoice } from './client/other-gateways.ts';

/**
 * The timeout for the rejoin request. The fence stops starting push/pull exchanges after 40 s, and those already
 * running finish within about 10 s more.
 */
const TIMEOUT_MS = 90_000;

/** Rejects with a CliError unless every listed member is in the ring afterwards. */
export async function rejoin(flags: RingChoice): Promise<number> {
  const { admin } = await findRing(flags);
  const call = { admin, token: flags.token, signs: admin !== flags.admin, timeoutMs: TIMEOUT_MS };
  const { ring, fence, members } = fieldsOf(
    await callAdmin({ ...call, path: '/api/v1/rejoin', body: { ring: flags.ring } }),
  );
  if (!Array.isArray(members)) throw new CliError(EXIT.failure, ['ringfence: the response did not come from a fence']);
  const rows = listOf(members).map(fieldsOf);
  const joined = rows.filter(({ outcome }) => outcome === 'joined');
  if (rows.length === 0)
    print([`${textOf(ring)}: nothing to do, because ${textOf(fence)} already sees every expected member`]);
  print(joined.map((row) => toned('good', `${whoText(row)}: joined`)));
  if (joined.length === rows.length) return EXIT.ok;
  const reasons = groupBy(
    rows.filter(({ outcome }) => outcome !== 'joined'),
    ({ outcome, why }) => `${textOf(outcome)}: ${textOf(why)}`,
  );
  throw new Refusal([
    toned(
      'bad',
      `ringfence: ${textOf(ring)}: ${joined.length} of ${rows.length} missing members joined the part of the split ring that contains ${textOf(fence)}`,
    ),
    ...[...reasons].map(([why, some]) => paragraph('  ', `${some.map(whoText).join(', ')}: ${why}`, 4)),
  ]);
}

function whoText({ name, address }: Fields): string {
  return [textOf(name), textOf(address)].filter((part) => part !== undefined).join(' ');
}
