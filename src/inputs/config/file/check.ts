/**
 * Validates the values of a configuration file against the schema. A value that the schema accepts is never modified. A
 * rejected value may simply be in another notation, so this module converts it (spelling.ts) and validates it again.
 */
import type * as z from 'zod';
import { describeIssue, pathOf } from '../issues.ts';
import type { Problem } from '../problem.ts';
import { type ConfigFile, configSchema } from '../schema.ts';
import { adviceFor } from './advice.ts';
import { valueAt } from './fields.ts';
import { respell } from './spelling.ts';
import { unknownKeyAdvice } from './unknown-keys.ts';

/** The first round may turn a value into a list, so a second round converts that list's entries. */
const RESPELL_ROUNDS = 2;

/** Only the first ADVISED_MAX problems get advice on how to fix them. That covers every problem that is displayed. */
const ADVISED_MAX = 200;

/** Converts rejected notations in place. `written` holds the values before variable expansion. */
export function checkValues(values: unknown, written: unknown): ConfigFile | Problem[] {
  for (let round = 0; ; round++) {
    const { data, error } = configSchema.safeParse(values, { reportInput: true });
    if (error === undefined) return data;
    if (round === RESPELL_ROUNDS || !respellAll(values, written, error.issues))
      return explain(error.issues, values, written);
  }
}

/** Returns whether any value changed. */
function respellAll(values: unknown, written: unknown, issues: readonly z.core.$ZodIssue[]): boolean {
  let changed = false;
  for (const path of issues.map(pathOf)) {
    const key = path.at(-1);
    const value = valueAt(values, path);
    const respelled = respell(value, valueAt(written, path), path);
    if (key === undefined || respelled === undefined || respelled === value) continue;
    (valueAt(values, path.slice(0, -1)) as Record<string | number, unknown>)[key] = respelled;
    changed = true;
  }
  return changed;
}

function explain(issues: readonly z.core.$ZodIssue[], values: unknown, written: unknown): Problem[] {
  const problems = issues.flatMap((issue) => describeIssue(issue).map((problem) => ({ ...problem, code: issue.code })));
  return problems.map(({ path, message, code }, i) => {
    if (i >= ADVISED_MAX) return { path, message };
    const value = valueAt(values, path);
    const advice =
      code === 'unrecognized_keys' ? unknownKeyAdvice(path) : adviceFor(value, valueAt(written, path) ?? value, path);
    return { path, message: advice === undefined ? message : `${message}; ${advice}` };
  });
}
