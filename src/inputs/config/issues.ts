/** Turns the schema's errors into messages that say what is wrong with a value, and where. */
import type * as z from 'zod';
import type { Path, Problem } from './problem.ts';

/** Formats a path such as `fences[0].app.sends`. The empty path refers to the whole file. */
export function formatPath(path: Path): string {
  return path.reduce<string>((text, part) => {
    if (typeof part === 'number') return `${text}[${part}]`;
    const key = /^[\w-]{1,64}$/.test(part) ? part : JSON.stringify(part.slice(0, 64)).replace(/[^\x20-\x7e]/g, '?');
    return text === '' ? key : `${text}.${key}`;
  }, '');
}

const TYPE_WORDS: Readonly<Record<string, string>> = {
  object: 'a mapping',
  array: 'a list',
  string: 'text',
  number: 'a number',
  int: 'a whole number',
  boolean: 'true or false',
};

/** Secret settings, whose values never appear in a message. */
const SECRETS: ReadonlySet<string> = new Set(['writeToken']);

/** Converts a zod issue to readable problems. Each unknown key becomes a separate problem. */
export function describeIssue(issue: z.core.$ZodIssue): Problem[] {
  const path = pathOf(issue);
  if (issue.code === 'unrecognized_keys') {
    return issue.keys.map((key) => ({ path: [...path, key], message: 'unknown key' }));
  }
  return [{ path, message: sentence(issue, path) }];
}

export function pathOf({ path }: z.core.$ZodIssue): Path {
  return path.map((part) => (typeof part === 'number' ? part : String(part)));
}

function sentence(issue: z.core.$ZodIssue, path: Path): string {
  const given = SECRETS.has(String(path.at(-1))) ? '' : `, not ${show(issue.input)}`;
  switch (issue.code) {
    case 'invalid_type': {
      if (issue.input === undefined) return 'is missing';
      // The schema defines a custom message for this setting.
      if (!issue.message.startsWith('Invalid input')) return `${issue.message}${given}`;
      // Leave the value out of the message. YAML parses 1.10 as 1.1, so the message would show 1.1. A user who copied
      // that would get a different cluster label.
      if (issue.expected === 'string' && ['number', 'boolean'].includes(typeof issue.input))
        return `must be text, but YAML reads it as a ${typeof issue.input} (put it in quotes)`;
      return `must be ${TYPE_WORDS[issue.expected] ?? issue.expected}${given}`;
    }
    case 'invalid_value':
      return `must be ${issue.values.length === 1 ? '' : 'one of '}${issue.values.map(String).join(', ')}${given}`;
    case 'too_small':
      return `${measure(issue.origin, `at least ${issue.minimum}`)}${numeric(issue.origin) ? given : ''}`;
    case 'too_big':
      return `${measure(issue.origin, `at most ${issue.maximum}`)}${numeric(issue.origin) ? given : ''}`;
    case 'invalid_format':
    case 'invalid_union':
      return `${issue.message}${given}`;
    default:
      if (issue.code === 'custom' && issue.params?.['hidesValue']) return issue.message;
      return `${issue.message}${typeof issue.input === 'string' ? given : ''}`;
  }
}

const SHOWN_CHARACTERS = 60;

/** Formats a value for an error message, as truncated JSON in printable ASCII. */
export function show(value: unknown, maxCharacters: number = SHOWN_CHARACTERS): string {
  if (value === undefined) return 'nothing';
  if (value !== null && typeof value === 'object') return Array.isArray(value) ? 'a list' : 'a mapping';
  const cut = typeof value === 'string' ? value.slice(0, maxCharacters) : value;
  const json = JSON.stringify(cut).replace(
    /[^\x20-\x7e]/g,
    (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
  return cut === value ? json : `${json}...`;
}

function numeric(origin: string): boolean {
  return origin === 'number' || origin === 'int';
}

function measure(origin: string, bound: string): string {
  if (numeric(origin)) return `must be ${bound}`;
  return `must have ${bound} ${origin === 'array' ? 'entries' : 'characters'}`;
}
