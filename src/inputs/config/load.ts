/**
 * Loads a configuration file: parses the YAML, expands variables, and validates the result against the schema and
 * rules.ts. Each problem is reported as one line.
 */
import { readFileSync, statSync } from 'node:fs';
import { decodeTextFile } from '../../core/protocol/codec/text-file.ts';
import { checkValues } from './file/check.ts';
import { findStrayCharacter } from './file/stray-characters.ts';
import { firstLine } from './file/syntax-errors.ts';
import { findValueNotes } from './file/value-notes.ts';
import { type Env, expandVariables } from './file/variables.ts';
import { readYaml, type YamlFile } from './file/yaml.ts';
import { formatPath } from './issues.ts';
import { findNotes, isSet } from './notes.ts';
import type { Path, Problem } from './problem.ts';
import { chooseProxyPorts } from './proxy-ports.ts';
import { type Config, resolveFence } from './resolve.ts';
import { findProblems } from './rules.ts';
import type { ConfigFile } from './schema.ts';
import { parseEndpoint } from './units.ts';

/** The size limit of a configuration file. Even a file with 64 fences and all their rules is far smaller. */
export const CONFIG_MAX_BYTES = 1024 * 1024;

/** The maximum number of problems to list. The rest are only counted. */
const PROBLEMS_SHOWN_MAX = 20;

/** The file is invalid. `lines` has one line for each problem: `FILE:LINE: path: what is wrong`. */
export class ConfigError extends Error {
  override readonly name = 'ConfigError';
  readonly lines: readonly string[];
  constructor(lines: readonly string[], options?: ErrorOptions) {
    super(lines.join('\n'), options);
    this.lines = lines;
  }
}

/** Throws a ConfigError. */
export function loadConfig(file: string, env: Env): Config {
  return parseConfig(readConfigText(file), file, env);
}

/** Returns the text of `file`. Throws a ConfigError. */
export function readConfigText(file: string): string {
  try {
    const stat = statSync(file);
    // Reading a pipe or a device might never finish.
    if (!stat.isFile() && !stat.isDirectory()) throw new Error('it is not a regular file');
    const { size } = stat;
    if (size > CONFIG_MAX_BYTES) throw new Error(`it has ${size} bytes, and the limit is ${CONFIG_MAX_BYTES}`);
    return decodeTextFile(readFileSync(file));
  } catch (error) {
    throw new ConfigError([`${file}: cannot be read: ${readError(error)}`], { cause: error });
  }
}

/** Parses and validates `text` as the content of `file`. Throws a ConfigError. */
export function parseConfig(text: string, file: string, env: Env): Config {
  try {
    return parseAndCheck(text, file, env);
  } catch (error) {
    // Such a character causes misleading errors, so it is reported instead of them.
    const stray = findStrayCharacter(text);
    if (stray === undefined) throw error;
    throw new ConfigError([`${file}:${stray.line}: ${stray.message}`], { cause: error });
  }
}

const MANIFEST =
  "this is a Kubernetes manifest: pass the configuration itself, which is the text under the ConfigMap's data";

function parseAndCheck(text: string, file: string, env: Env): Config {
  const yaml = readYaml(text);
  if ('message' in yaml) throw new ConfigError([`${file}:${yaml.line}: YAML: ${yaml.message}`]);
  const complain = (problems: readonly Problem[]): never => {
    throw new ConfigError(formatProblems(problems, file, yaml.lineOf));
  };
  if (yaml.value === null) complain([{ path: [], message: 'the file contains no configuration' }]);
  if (isSet(yaml.value, ['kind']) && isSet(yaml.value, ['metadata'])) complain([{ path: [], message: MANIFEST }]);
  const { value, problems } = expandVariables(yaml.value, env);
  if (problems.length > 0) complain(problems);
  const parsed = checkValues(value, yaml.value);
  if (Array.isArray(parsed)) return complain(parsed);
  const open = [...parsed.fences.keys()].filter((i) => !isSet(value, ['fences', i, 'transparent', 'proxyPort']));
  const checked = { ...parsed, fences: chooseProxyPorts(parsed.fences, new Set(open)) };
  const found = findProblems(checked);
  if (found.length > 0) complain(found);
  return resolveConfig(checked, value, { file, yaml, env });
}

/** `values` holds the file's values before defaults were applied. */
function resolveConfig(
  checked: ConfigFile,
  values: unknown,
  { file, yaml, env }: { readonly file: string; readonly yaml: YamlFile; readonly env: Env },
): Config {
  const { admin, log, fences, gateway, stateFile } = checked;
  const address = parseEndpoint(admin.address);
  if (address === undefined) throw new TypeError('admin.address was checked');
  const ofValues = findValueNotes(yaml, values, env);
  const resolved = fences.map(resolveFence).map((fence, i) => {
    const note = ofValues.find(({ path }) => path[1] === i && path[2] === 'cluster');
    return note === undefined ? fence : { ...fence, labelWarning: note.message };
  });
  const notes = [...ofValues, ...findNotes(checked, values, resolved)].map(({ level, path, message }) => ({
    level,
    text: `${file}:${yaml.lineOf(path)}: ${formatPath(path)}: ${message}`,
  }));
  return {
    fences: resolved,
    gateway,
    admin: { address, writeToken: admin.writeToken },
    stateFile: stateFile === '' ? undefined : stateFile,
    log,
    notes,
    file: checked,
  };
}

function formatProblems(problems: readonly Problem[], file: string, line: (path: Path) => number): string[] {
  const located = problems.map(({ path, message }) => ({ at: line(path), path, message }));
  located.sort((a, b) => a.at - b.at);
  const shown = located.slice(0, PROBLEMS_SHOWN_MAX).map(({ at, path, message }) => {
    const where = formatPath(path);
    return `${file}:${at}: ${where === '' ? '' : `${where}: `}${message}`;
  });
  const more = located.length - shown.length;
  return more > 0 ? [...shown, `${file}: and ${more} more problems`] : shown;
}

export function readError(error: unknown): string {
  const { code } = error as NodeJS.ErrnoException;
  if (code === 'ENOENT') return 'no such file';
  if (code === 'EACCES') return 'permission denied';
  if (code === 'EISDIR') return 'it is a directory';
  return firstLine(error);
}
