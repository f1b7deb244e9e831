/** `ringfence rejoin`: makes a fence join the halves of a split ring, and prints the outcome for each member. */
import { commandError, EXIT, oneLine } from '../../base/process/exit.ts';
import { groupBy } from '../../base/process/group-by.ts';
import { paragraph } from '../../base/terminal/layout.ts';
import { print, Refusal } from '../../base/terminal/print.ts';
import { toned } from '../../base/terminal/text.ts';
import { isComplete, readResponse } from '../../control/api/read.ts';
import { rejoinSchema } from '../../control/api/rejoin.ts';
import { callAdmin } from './client/admin.ts';
import { nameAndAddress } from './client/obstacles.ts';
import { findRing } from './client/other-gateways.ts';
import type { AdminFlags } from './client/overview.ts';

/**
 * The timeout for the rejoin request. The fence stops starting push/pull exchanges after 40 s, and those already
 * running finish within about 10 s more.
 */
const TIMEOUT_MS = 90_000;

/** Rejects with a CliError unless every listed member is in the ring afterwards. */
export async function rejoinCommand(flags: AdminFlags): Promise<number> {
  const { admin } = await findRing(flags);
  const call = { admin, token: flags.token, isDiscovered: admin !== flags.admin, timeoutMs: TIMEOUT_MS };
  const body = await callAdmin({ ...call, path: '/api/v1/rejoin', body: { ring: flags.ring } });
  const response = readResponse(rejoinSchema, body);
  if (response === undefined || !isComplete(response.members))
    throw commandError('the response did not come from a fence');
  const { ring, fence, members } = response;
  const joined = members.filter(({ outcome }) => outcome === 'joined');
  if (members.length === 0) print([`${ring}: nothing to do, because ${fence} already sees every expected member`]);
  print(joined.map((member) => toned('good', `${nameAndAddress(member)}: joined`)));
  if (joined.length === members.length) return EXIT.ok;
  const reasons = groupBy(
    members.filter(({ outcome }) => outcome !== 'joined'),
    ({ outcome, why }) => (why === null ? outcome : `${outcome}: ${oneLine(why)}`),
  );
  throw new Refusal([
    toned(
      'bad',
      `ringfence: ${ring}: ${joined.length} of ${members.length} missing members joined the part of the split ring that contains ${fence}`,
    ),
    ...[...reasons].map(([why, some]) => paragraph('  ', `${some.map(nameAndAddress).join(', ')}: ${why}`, 4)),
  ]);
}
