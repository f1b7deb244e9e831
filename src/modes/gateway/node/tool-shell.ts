/**
 * Runs all command-line tools for one pod from a single small shell. Installing a pod's rules takes up to eight
 * commands. Starting each command directly would copy the gateway's page tables every time. That copy takes longer than
 * the command itself, and stalls the engine thread.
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

/**
 * The shell returns three fields for each command: stdout, exit status and stderr. Each field ends with a NUL byte.
 * None of the tools prints NUL bytes itself.
 */
const FIELDS_PER_RESULT = 3;
/** Exit statuses of `timeout`. */
const TIMED_OUT = '124';
const NOT_FOUND = '127';

export interface ToolShell {
  /** Runs a command. Commands run one at a time, in call order. Once the shell has failed, every command fails. */
  readonly run: RunTool;
  /** Lets the shell exit once it has run the pending commands. */
  close(): void;
}

/**
 * Starts the shell in the network namespace of the calling thread. `launcher` is a command prefix that grants the shell
 * additional capabilities.
 */
export function openToolShell(launcher: readonly string[], timeoutMs = TOOL_TIMEOUT_MS): ToolShell {
  const [file = '', ...args] = [...launcher, '/bin/sh'];
  const child = spawn(file, args, { env: toolEnv() });
  const waiting: ((result: ToolResult) => void)[] = [];
  const fields = [''];
  let bytes = 0;
  let shellStderr = '';
  let failure: ToolResult | undefined;

  const fail = (why: string): void => {
    failure ??= { outcome: 'failed', why };
    for (const resolve of waiting.splice(0)) resolve(failure);
  };
  const read = (text: string): void => {
    bytes += Buffer.byteLength(text);
    if (bytes > TOOL_OUTPUT_MAX_BYTES) {
      fail(`printed more than ${TOOL_OUTPUT_MAX_BYTES} bytes`);
      // The broken pipe terminates the tool, and then the shell.
      child.stdout.destroy();
      return;
    }
    const [first = '', ...more] = text.split('\0');
    fields.push(`${fields.pop()}${first}`, ...more);
    while (fields.length > FIELDS_PER_RESULT) {
      const result = resultOf(fields.splice(0, FIELDS_PER_RESULT), timeoutMs);
      waiting.shift()?.(result);
    }
  };

  child.on('error', (error) => fail(error.message));
  child.on('close', (status, signal) => fail(shellStderr || `its shell exited with ${signal ?? `status ${status}`}`));
  // If this process has run out of file descriptors, the child has no pipes, and an 'error' event follows.
  child.stdout?.setEncoding('utf8').on('data', read);
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    shellStderr += text;
  });
  child.stdin?.on('error', () => {});
  return {
    run(command, toolArgs, input) {
      if (failure !== undefined) return Promise.resolve(failure);
      // The `timeout` tool enforces the time limit. A timer in this process could only kill the whole shell, which
      // would leave orphaned processes. Nothing in the container reaps orphans.
      child.stdin?.write(scriptOf(['timeout', `${timeoutMs / 1_000}`, command, ...toolArgs], input));
      return new Promise((resolve) => waiting.push(resolve));
    },
    close: () => void child.stdin?.end(),
  };
}

/**
 * Returns the shell script for one command. The braces make the shell read the whole script before running it, so it
 * never runs half a command if the gateway dies while writing.
 */
function scriptOf(words: readonly string[], input: string): string {
  const tool = `printf %s ${shellWord(input)} | ${words.map(shellWord).join(' ')}`;
  return `{ said=$(${tool} 2>&1 >&3); printf '\\0%s\\0%s\\0' "$?" "$said"; } 3>&1\n`;
}

function resultOf([stdout = '', status, stderr = '']: readonly string[], timeoutMs: number): ToolResult {
  if (status === '0') return { outcome: 'done', stdout };
  if (status === TIMED_OUT) return { outcome: 'failed', why: `took longer than ${timeoutMs} ms` };
  // A tool that lacks a shared library also exits with 127, so check that the message comes from `timeout`.
  if (status === NOT_FOUND && stderr.startsWith('timeout:')) return { outcome: 'missing' };
  return { outcome: 'failed', why: stderr || `exited with status ${status}` };
}
