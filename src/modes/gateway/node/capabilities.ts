/**
 * Returns a command prefix that runs one tool with a capability that this process does not have. `ringfence-rights` is
 * a copy of setpriv with file capabilities (see the Dockerfile), and passes on the requested one. The tools cannot use
 * file capabilities of their own, because ip drops all capabilities that it did not inherit.
 */
export function withCapability(capability: 'net_admin' | 'dac_read_search'): readonly string[] {
  // Root already has the capability.
  if (process.getuid?.() === 0) return [];
  return ['ringfence-rights', `--inh-caps=+${capability}`, `--ambient-caps=+${capability}`];
}
