/**
 * `ringfence inject`: manifests go to standard output, the report to standard error. After a failure, standard output
 * is empty.
 */

import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { ANNOTATION_PREFIX } from '../../../inputs/kubernetes/pod.ts';
import { ANNOTATIONS, parseAnnotation } from '../../../modes/gateway/members/annotations.ts';
import { ManifestError } from '../../../modes/sidecar/manifests/documents.ts';
import { rewriteManifests } from '../../../modes/sidecar/manifests/manifests.ts';
import { encodeLike, readInputs } from './files.ts';
import type { SidecarFlags } from './flags.ts';
import { refusalLines, reportLines } from './report.ts';

export interface InjectFlags extends SidecarFlags {
  readonly set?: readonly string[];
  readonly all?: boolean;
  readonly podSecurity?: string;
  readonly uninject?: boolean;
}

const LEVELS = ['privileged', 'baseline', 'restricted'];

/** Runs `ringfence inject`, and resolves with the exit code. On failure, rejects with a CliError. */
export async function inject(files: readonly string[], flags: InjectFlags, isDefaultImage: boolean): Promise<number> {
  const settings = Object.fromEntries((flags.set ?? []).map(parseSetting));
  if (!LEVELS.includes(flags.podSecurity ?? 'privileged'))
    throw usage(`--pod-security must be one of ${LEVELS.join(', ')}`);
  if (files.length === 0 && process.stdin.isTTY) throw usage('pass manifest files as arguments, or pipe them in');
  try {
    const inputs = await readInputs(files.length === 0 ? ['-'] : files);
    const result = rewriteManifests(inputs, { ...flags, settings, isDefaultImage });
    const unfit = result.outcomes.filter(({ action }) => action === 'unfit');
    if (unfit.length > 0 && flags.unfit === 'deny') throw new CliError(EXIT.failure, refusalLines(unfit));
    await writeOutput(encodeLike(inputs, result.text));
    await new Promise((done) => process.stderr.write(`${reportLines(result, flags).join('\n')}\n`, done));
    return EXIT.ok;
  } catch (cause) {
    if (!(cause instanceof ManifestError)) throw cause;
    throw new CliError(EXIT.failure, [`ringfence: inject: ${oneLine(cause.message)}`], { cause });
  }
}

/** Reports write errors, so that manifests truncated by a full disk are not mistaken for complete ones. */
async function writeOutput(bytes: Buffer): Promise<void> {
  const error = await new Promise<NodeJS.ErrnoException | null | undefined>((done) =>
    process.stdout.write(bytes, done),
  );
  if (error && error.code !== 'EPIPE') throw new ManifestError(`cannot write the manifests: ${error.message}`);
}

function parseSetting(setting: string): [name: string, value: string] {
  const [, key, value = ''] = /^([^=]+)=(.*)$/s.exec(setting) ?? [];
  if (key === undefined) throw usage(`--set ${setting}: use NAME=VALUE, such as stage=auto`);
  const name = key.replace(ANNOTATION_PREFIX, '');
  const read = parseAnnotation(name, value);
  const isReset = value === '' && Object.hasOwn(ANNOTATIONS, name);
  if ('fault' in read && !isReset) throw usage(`--set ${name} ${read.fault}`);
  return [name, value];
}

function usage(why: string): CliError {
  return new CliError(EXIT.usage, [`ringfence: inject: ${oneLine(why)}`]);
}
