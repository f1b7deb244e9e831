/** The headings and the order of the commands in `ringfence --help`. */
import type { Command } from 'commander';

const GROUPS: Readonly<Record<string, readonly string[]>> = {
  'Everyday commands:': ['status', 'watch', 'stage', 'check', 'rejoin'],
  'Try and troubleshoot:': ['demo', 'inspect'],
  'Set up:': ['check-config', 'inject', 'network-policy', 'schema', 'completion'],
  'Run (usually by Kubernetes or systemd):': ['run', 'gateway', 'webhook', 'intercept', 'await', 'uninstall-hook'],
};
const OTHERS = 'Other commands:';

export function groupCommands(program: Command): void {
  const order = Object.values(GROUPS).flat();
  const rank = (command: Command): number =>
    order.includes(command.name()) ? order.indexOf(command.name()) : order.length;
  for (const command of program.commands) {
    const [heading = OTHERS] = Object.entries(GROUPS).find(([, names]) => names.includes(command.name())) ?? [];
    command.helpGroup(heading);
  }
  // Commander prints the groups in the order of their first commands.
  (program.commands as Command[]).sort((a, b) => rank(a) - rank(b));
  program.commandsGroup(OTHERS).helpCommand(true);
}
