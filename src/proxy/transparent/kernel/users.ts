/** Looks up the user of `transparent.host`, because the kernel rules know only its id. */
import { StartError } from '../../contract.ts';
import { runTool } from './tools.ts';

/** `user` is a name or an id. Rejects with a StartError. */
export async function uidOfUser(user: string | number): Promise<number> {
  if (/^\d+$/.test(`${user}`)) return Number(user);
  // Unlike /etc/passwd, `id` knows the users of LDAP and of systemd too.
  const result = await runTool('id', ['-u', '--', `${user}`], '');
  if (result.outcome === 'done') return Number(result.stdout);
  throw new StartError('unknown_user', `transparent.host.user: this host has no user ${user}`);
}
