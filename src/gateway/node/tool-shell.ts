/**
 * Runs all tools for one pod from one small shell. A pod's rules take up to eight commands, and each child of the gateway itself begins as a copy of
 * its page tables. That takes longer than the command, and holds up the engine's thread.
 */
import { spawn } from 'node:child_process';
import type { Clock } from '../../process/clock.ts';
import { shellWord } from '../../protocol/codec/text.ts';
import {
  type RunTool,
  TOOL_OUTPUT_MAX_BYTES,
  TOOL_TIMEOUT_MS,
  type ToolResult,
  toolEnv,
} from '../../proxy/transparent/kernel/tools.ts';

/** The shell answers each command with its stdout, exit status and stderr. Each ends with a NUL, which no tool prints. */
const FIELDS = 3;
/** The exit status by which a shell says that there is no such command. */
const NOT_FOUND = '127';

export interface ToolShell {
  /** Commands run one at a time, in the order of the calls. Once the shell has failed, so does every command. */
  readonly run: RunTool;
  /** Lets the shell end after the commands that it was given. */
  close(): void;
}

/** Starts the shell in the network namespace of the calling thread. `launcher`: a command that runs the command after it, with more rights. */
export function openToolShell(launcher: readonly string[], clock: Clock): ToolShell {
  const [file = '', ...args] = [...launcher, '/bin/sh'];
  // A process group of its own, so that a tool that hangs can be killed with it.
  const child = spawn(file, args, { env: toolEnv(), detached: true });
  const waiting: ((result: ToolResult) => void)[] = [];
  const fields = [''];
  let bytes = 0;
  let complaint = '';
  let failure: ToolResult | undefined;
  let cancelTimeout = () => {};

  const fail = (why: string): void => {
    cancelTimeout();
    failure ??= { outcome: 'failed', why };
    for (const resolve of waiting.splice(0)) resolve(failure);
  };
  const kill = (why: string): void => {
    fail(why);
    try {
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL');
    } catch {
      // It has ended already.
    }
  };
  const timeNext = (): void => {
    cancelTimeout();
    if (waiting.length === 0) return;
    cancelTimeout = clock.after(TOOL_TIMEOUT_MS, () => kill(`took longer than ${TOOL_TIMEOUT_MS} ms`));
  };
  const read = (text: string): void => {
    bytes += Buffer.byteLength(text);
    if (bytes > TOOL_OUTPUT_MAX_BYTES) {
      kill(`printed more than ${TOOL_OUTPUT_MAX_BYTES} bytes`);
      return;
    }
    const [first = '', ...more] = text.split('\0');
    fields.push(`${fields.pop()}${first}`, ...more);
    while (fields.length > FIELDS) {
      waiting.shift()?.(resultOf(fields.splice(0, FIELDS)));
      timeNext();
    }
  };

  child.on('error', (error) => fail(error.message));
  child.on('close', (status, signal) => fail(complaint || `its shell ended with ${signal ?? `status ${status}`}`));
  // A process that is out of descriptors gets a child without pipes, and then the error.
  child.stdout?.setEncoding('utf8').on('data', read);
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    complaint += text;
  });
  child.stdin?.on('error', () => {});
  return {
    run(command, toolArgs, input) {
      if (failure !== undefined) return Promise.resolve(failure);
      child.stdin?.write(scriptOf([command, ...toolArgs], input));
      return new Promise((resolve) => {
        if (waiting.push(resolve) === 1) timeNext();
      });
    },
    close: () => void child.stdin?.end(),
  };
}

/** The braces make the shell read all of it first, so that it runs no half of a command when the gateway dies while writing. */
function scriptOf(words: readonly string[], input: string): string {
  const tool = `printf %s ${shellWord(input)} | ${words.map(shellWord).join(' ')}`;
  return `{ said=$(${tool} 2>&1 >&3); printf '\\0%s\\0%s\\0' "$?" "$said"; } 3>&1\n`;
}

function resultOf([stdout = '', status, stderr]: readonly string[]): ToolResult {
  if (status === '0') return { outcome: 'done', stdout };
  if (status === NOT_FOUND) return { outcome: 'missing' };
  return { outcome: 'failed', why: stderr || `ended with status ${status}` };
}
