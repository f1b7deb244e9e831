/**
 * Returns a command prefix that runs one tool with a Linux capability that this process lacks. The prefix runs
 * `ringfence-rights`, which passes the requested capability on to the tool. `ringfence-rights` is a copy of setpriv
 * that has file capabilities (see the Dockerfile). Giving the tools their own file capabilities would not work, because
 * `ip` drops every capability that it did not inherit.
 */
export function withCapability(capability: 'net_admin' | 'dac_read_search'): readonly string[] {
  // Root already has the capability.
  if (process.getuid?.() === 0) return [];
  return ['ringfence-rights', `--inh-caps=+${capability}`, `--ambient-caps=+${capability}`];
}
