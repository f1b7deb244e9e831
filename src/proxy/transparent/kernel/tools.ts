/** Runs the tools that read and change kernel rules: nft, ip and iptables. */
import { execFile } from 'node:child_process';

/** The timeout of one command. Commands normally take a few milliseconds, unless they wait for a kernel lock. */
export const TOOL_TIMEOUT_MS = 15_000;
/** A command's output is buffered completely, so it needs a limit. The ruleset of a busy pod has only a few KiB. */
export const TOOL_OUTPUT_MAX_BYTES = 32 * 1024 * 1024;
/** The directories that contain the tools. A container's PATH often lacks them. */
const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

export type ToolResult =
  | { readonly outcome: 'done'; readonly stdout: string }
  | { readonly outcome: 'missing' }
  /** `why` is the tool's stderr, or else a description of how it exited. */
  | { readonly outcome: 'failed'; readonly why: string };

/** Runs a tool with a timeout. Never rejects. */
export type RunTool = (command: string, args: readonly string[], input: string) => Promise<ToolResult>;

/**
 * Returns the environment for the tools. It sets the C locale, because Ringfence matches the tools' error messages
 * against English text.
 */
export function toolEnv(): NodeJS.ProcessEnv {
  // Avoid an empty PATH entry, which would mean the current directory.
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
