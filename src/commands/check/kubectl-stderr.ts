/** Reads kubectl's standard error, which also carries the prompts of a login plugin. */

import type { Readable } from 'node:stream';
import { SYSTEM_CLOCK } from '../../base/process/clock.ts';

/** A line that is still unfinished after this long is a prompt, such as `Password: `. */
const PROMPT_AFTER_MS = 200;

/** How much is kept of the latest lines, and of an unfinished one. A `--fleet` command can list 1,000 members. */
const LINES_MAX = 2_000;
const LINE_MAX_CHARS = 8_192;

/** kubectl's log lines, such as `E0102 15:04:05.000000`, repeat its final error. */
const LOG_LINE = /^[EWI]\d{4} \d\d:/;

/** The line that kubectl adds when the command of an `exec` fails. */
const REMOTE_EXIT_LINE = /^command terminated with exit code \d+$/;

/** How kubectl reports that SPDY was refused. The last form is a 403 without a body. */
const UPGRADE_FAILED = /Upgrade request required|error upgrading connection|unable to upgrade|^Error from server: *$/m;
/** Causes of a failed upgrade that lie behind the API server. */
const NODE_FAILED = /not found|does not exist|error dialing backend|no preferred addresses|Unauthorized|resource=nodes/;

/** Collects kubectl's messages, and shows them to the user once it prompts for input or `show` is called. */
export class KubectlStderr {
  readonly #lines: string[] = [];
  #unfinished = '';
  /** How much of the unfinished line has been shown. */
  #promptChars = 0;
  #isShown = false;
  #hasRemoteExitCode = false;

  constructor(stream: Readable) {
    let cancelPrompt = (): void => {};
    stream.setEncoding('utf8').on('data', (text: string) => {
      cancelPrompt();
      const lines = `${this.#unfinished}${text}`.split(/\r?\n/);
      this.#unfinished = (lines.pop() ?? '').slice(0, LINE_MAX_CHARS);
      for (const line of lines) this.#addLine(line);
      if (this.#unfinished !== '') cancelPrompt = SYSTEM_CLOCK.after(PROMPT_AFTER_MS, () => this.#showPrompt());
    });
    stream.on('end', () => {
      cancelPrompt();
      if (this.#unfinished !== '') this.#addLine(this.#unfinished);
    });
  }

  /** Shows the messages so far, and all later ones. */
  show(): void {
    if (this.#isShown) return;
    this.#isShown = true;
    for (const line of this.#lines) process.stderr.write(`${line}\n`);
  }

  /** The latest messages. */
  text(): string {
    return this.#lines.join('\n');
  }

  /** The last message, which explains a failure. */
  error(): string {
    const last = this.#lines.findLast((line) => line.trim() !== '');
    return last?.replace(/^error: /, '') ?? 'kubectl exited without a message';
  }

  /** Whether kubectl's exit code is that of the command in the pod. */
  hasRemoteExitCode(): boolean {
    return this.#hasRemoteExitCode;
  }

  /** The missing RBAC permission that the API server reported, such as `create on pods/exec`. */
  missingPermission(): string | undefined {
    const [, verb, resource] = /cannot ([a-z]+) resource "([a-z/]+)"/.exec(this.text()) ?? [];
    return verb === undefined ? undefined : `${verb} on ${resource}`;
  }

  /**
   * Explains an `exec` or a port-forward that a proxy has refused. kubectl tries a WebSocket first, which needs `get`.
   * If that is forbidden, it silently falls back to SPDY, and reports only why SPDY failed.
   */
  proxyAdvice(resource: 'pods/exec' | 'pods/portforward'): string | undefined {
    const text = this.text();
    if (!UPGRADE_FAILED.test(text) || NODE_FAILED.test(text)) return undefined;
    return `a proxy in front of the API server probably refuses SPDY. To use WebSockets instead, you need the RBAC permission get on ${resource}, and kubectl 1.31 or later`;
  }

  #addLine(line: string): void {
    const unshown = line.slice(this.#promptChars);
    this.#promptChars = 0;
    if (REMOTE_EXIT_LINE.test(line)) this.#hasRemoteExitCode = true;
    else if (!LOG_LINE.test(line)) {
      if (this.#lines.push(line) > LINES_MAX) this.#lines.shift();
      if (this.#isShown) process.stderr.write(`${unshown}\n`);
    }
  }

  #showPrompt(): void {
    this.show();
    process.stderr.write(this.#unfinished.slice(this.#promptChars));
    this.#promptChars = this.#unfinished.length;
  }
}
