/** Asks real members, in the Go program of this folder, what frames do to them. */
import { spawnSync } from 'node:child_process';
import { PATIENCE_MS } from '../../lab/process.ts';

/** `settings` in member.go. */
export interface MemberSettings {
  readonly label: string;
  readonly skipsCheck: boolean;
  readonly key: Buffer | undefined;
  readonly peers: Buffer;
  readonly barrier: Buffer;
}

/** The user message in `MemberSettings.barrier`. */
export const BARRIER_TEXT = 'the barrier of the oracle';

/** A datagram, all bytes of a connection that a peer dials, or the answer to the member's own join. */
export type FrameKind = 'datagram' | 'connection' | 'answer';

export interface Question {
  /** The position of the member's settings. */
  readonly member: number;
  readonly kind: FrameKind;
  readonly bytes: Buffer;
}

/** `effect` in member.go, or the first line that Go printed when the member crashed. */
export interface Effect {
  readonly label?: string;
  readonly nodes?: readonly string[];
  readonly delivered?: readonly string[];
  readonly packets?: readonly { readonly to: string; readonly hex: string }[];
  readonly written?: string;
  readonly readToEnd?: boolean;
  readonly crash?: string;
}

const EXIT_CODE_OF_CRASH = 2;
const OUTPUT_MAX_BYTES = 256 * 1024 * 1024;

/** Returns the effect of each question, in order. After a crash, a new process takes the questions that are left. */
export function askMembers(
  program: string,
  members: readonly MemberSettings[],
  questions: readonly Question[],
): Effect[] {
  const settings = members.map(({ key, peers, barrier, ...rest }) => ({
    ...rest,
    key: key?.toString('base64'),
    peers: peers.toString('base64'),
    barrier: barrier.toString('base64'),
  }));
  const lines = questions.map(({ member, kind, bytes }) => `${member} ${kind} ${bytes.toString('hex')}\n`);
  const effects: Effect[] = [];
  while (effects.length < questions.length) {
    const { stdout, stderr, status, error } = spawnSync(program, [JSON.stringify(settings)], {
      input: lines.slice(effects.length).join(''),
      encoding: 'utf8',
      env: { GOMAXPROCS: '1', GOGC: '800', GOMEMLIMIT: '256MiB', GOTRACEBACK: 'none' },
      maxBuffer: OUTPUT_MAX_BYTES,
      timeout: 10 * PATIENCE_MS,
    });
    for (const line of stdout.split('\n').slice(0, -1)) effects.push(JSON.parse(line));
    if (status === EXIT_CODE_OF_CRASH && effects.length < questions.length)
      effects.push({ crash: stderr.split('\n')[0] ?? '' });
    else if (status !== 0 || effects.length < questions.length) {
      throw new Error(`the oracle failed at "${lines[effects.length]?.trim()}": ${stderr || error}`);
    }
  }
  return effects;
}
