/**
 * Capabilities that single tools get, and that this process does without. `ringfence-rights` is a copy of setpriv that is permitted to have them
 * (Dockerfile), and passes on the one that is asked for. The tools cannot have them as file capabilities themselves, because ip drops what it did not
 * inherit.
 */
export function withCapability(capability: 'net_admin' | 'dac_read_search'): readonly string[] {
  // Root has them.
  if (process.getuid?.() === 0) return [];
  return ['ringfence-rights', `--inh-caps=+${capability}`, `--ambient-caps=+${capability}`];
}
