/**
 * Runs all tools for one pod from one small shell. A pod's rules take up to eight commands, and each child of the gateway itself begins as a copy of
 * its page tables. That takes longer than the command, and holds up the engine's thread.
 */
import { spawn } from 'node:child_process';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import {
  type RunTool,
  TOOL_OUTPUT_MAX_BYTES,
  TOOL_TIMEOUT_MS,
  type ToolResult,
  toolEnv,
} from '../../../proxy/transparent/kernel/tools.ts';

/** The shell answers each command with its stdout, exit status and stderr. Each ends with a NUL, which no tool prints. */
const FIELDS = 3;
/** Exit statuses of `timeout`. */
const TIMED_OUT = '124';
const NOT_FOUND = '127';

export interface ToolShell {
  /** Commands run one at a time, in the order of the calls. Once the shell has failed, so does every command. */
  readonly run: RunTool;
  /** Lets the shell end after the commands that it was given. */
  close(): void;
}

/** Starts the shell in the network namespace of the calling thread. `launcher` is a command that runs the rest of the command line with more capabilities. */
export function openToolShell(launcher: readonly string[], timeoutMs = TOOL_TIMEOUT_MS): ToolShell {
  const [file = '', ...args] = [...launcher, '/bin/sh'];
  const child = spawn(file, args, { env: toolEnv() });
  const waiting: ((result: ToolResult) => void)[] = [];
  const fields = [''];
  let bytes = 0;
  let complaint = '';
  let failure: ToolResult | undefined;

  const fail = (why: string): void => {
    failure ??= { outcome: 'failed', why };
    for (const resolve of waiting.splice(0)) resolve(failure);
  };
  const read = (text: string): void => {
    bytes += Buffer.byteLength(text);
    if (bytes > TOOL_OUTPUT_MAX_BYTES) {
      fail(`printed more than ${TOOL_OUTPUT_MAX_BYTES} bytes`);
      // The broken pipe ends the tool, and then the shell.
      child.stdout.destroy();
      return;
    }
    const [first = '', ...more] = text.split('\0');
    fields.push(`${fields.pop()}${first}`, ...more);
    while (fields.length > FIELDS) {
      const result = resultOf(fields.splice(0, FIELDS), timeoutMs);
      waiting.shift()?.(result);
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
      // A timer here could only kill the shell too. That leaves orphans, which nobody reaps where node is a container's first process.
      child.stdin?.write(scriptOf(['timeout', `${timeoutMs / 1_000}`, command, ...toolArgs], input));
      return new Promise((resolve) => waiting.push(resolve));
    },
    close: () => void child.stdin?.end(),
  };
}

/** The braces make the shell read all of it first, so that it runs no half of a command when the gateway dies while writing. */
function scriptOf(words: readonly string[], input: string): string {
  const tool = `printf %s ${shellWord(input)} | ${words.map(shellWord).join(' ')}`;
  return `{ said=$(${tool} 2>&1 >&3); printf '\\0%s\\0%s\\0' "$?" "$said"; } 3>&1\n`;
}

function resultOf([stdout = '', status, stderr = '']: readonly string[], timeoutMs: number): ToolResult {
  if (status === '0') return { outcome: 'done', stdout };
  if (status === TIMED_OUT) return { outcome: 'failed', why: `took longer than ${timeoutMs} ms` };
  // A tool that lacks a library ends with the same status.
  if (status === NOT_FOUND && stderr.startsWith('timeout:')) return { outcome: 'missing' };
  return { outcome: 'failed', why: stderr || `ended with status ${status}` };
}
