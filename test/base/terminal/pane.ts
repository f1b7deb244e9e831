/** A real terminal: a shell in a tmux server of the test's own, in which `ringfence` is the built program. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { DIST, eventually } from '../../commands/cli/fence-process.ts';
import { PATIENCE_MS } from '../../proxy/sockets.ts';

export interface Pane {
  /** Text, or keys as tmux names them. */
  press(...keys: readonly string[]): void;
  /** Types a command on an empty screen. */
  run(command: string): void;
  /** Waits until the screen matches, and returns it. Lines that the terminal folded are one line. `-e` keeps colours. */
  shows(pattern: RegExp, ...flags: readonly string[]): Promise<string>;
  resize(columns: number, rows: number): void;
  /** The screen in use, the cursor and the line discipline. */
  modes(): string;
}

export function openPane(t: Test, rows = 24): Pane {
  // The path of a socket must be short.
  const dir = mkdtempSync(join(tmpdir(), 'ringfence-pane-'));
  symlinkSync(DIST, join(dir, 'ringfence'));
  const env = { PATH: `${dir}:${process.env['PATH']}`, HOME: dir, HISTFILE: '/dev/null' };
  const call = (program: string, ...args: string[]) =>
    execFileSync(program, args, { env, encoding: 'utf8', timeout: PATIENCE_MS });
  const tmux = (...args: string[]) => call('tmux', '-S', join(dir, 'socket'), '-f', '/dev/null', ...args);
  tmux('new-session', '-d', '-x', '80', '-y', `${rows}`, 'sh', '-i');
  t.teardown(() => {
    tmux('kill-server');
    rmSync(dir, { recursive: true });
  });
  return {
    press: (...keys) => void tmux('send-keys', ...keys),
    run: (command) => void tmux('send-keys', `printf '\\033c'; ${command}`, 'Enter'),
    shows(pattern, ...flags) {
      let screen = '';
      const look = async () => {
        screen = tmux('capture-pane', '-pJ', ...flags).replace(/ +$/gm, '');
        return pattern.test(screen) && screen;
      };
      return eventually(`the screen shows ${pattern}`, look, () => `, but\n${screen}`);
    },
    resize: (x, y) => void tmux('resize-window', '-x', `${x}`, '-y', `${y}`),
    modes() {
      const [tty = '', ...flags] = tmux('display', '-p', '#{pane_tty} #{alternate_on} #{cursor_flag}').split(/\s/);
      return `${flags.join(' ')}${call('sh', '-c', 'stty -g < "$0"', tty)}`;
    },
  };
}
