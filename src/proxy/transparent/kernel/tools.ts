/** Runs the tools that read and change kernel rules: nft, ip and iptables. */
import { execFile } from 'node:child_process';

/** How long one command may take, ms. They need a few, unless the kernel's lock is held. */
export const TOOL_TIMEOUT_MS = 15_000;
/** The ruleset of a busy pod has some KiB. It is read whole, so it needs a bound. */
export const TOOL_OUTPUT_MAX_BYTES = 32 * 1024 * 1024;
/** Where the tools are; the PATH of a container often lacks these folders. */
const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

export type ToolResult =
  | { readonly outcome: 'done'; readonly stdout: string }
  | { readonly outcome: 'missing' }
  /** `why`: what the tool wrote to stderr, or else how it ended. */
  | { readonly outcome: 'failed'; readonly why: string };

/** Ends within a bound, and never rejects. */
export type RunTool = (command: string, args: readonly string[], input: string) => Promise<ToolResult>;

/** The tools' messages are matched in English. */
export function toolEnv(): NodeJS.ProcessEnv {
  // Leave no empty part in it: that would mean the current directory.
  const path = [process.env['PATH'], SYSTEM_PATH].filter(Boolean).join(':');
  return { ...process.env, PATH: path, LC_ALL: 'C' };
}

/** Runs a tool as a child of this process. It needs no shell, which the image of a sidecar may lack. */
export function runTool(command: string, args: readonly string[], input: string): Promise<ToolResult> {
  return new Promise((resolve) => {
    const options = { env: toolEnv(), timeout: TOOL_TIMEOUT_MS, maxBuffer: TOOL_OUTPUT_MAX_BYTES };
    const child = execFile(command, args, options, (error, stdout, stderr) => {
      if (error === null) resolve({ outcome: 'done', stdout });
      else if (error.code === 'ENOENT') resolve({ outcome: 'missing' });
      else if (error.killed === true) resolve({ outcome: 'failed', why: `took longer than ${TOOL_TIMEOUT_MS} ms` });
      else resolve({ outcome: 'failed', why: stderr || error.message });
    });
    child.stdin?.on('error', () => {});
    child.stdin?.end(input);
  });
}
