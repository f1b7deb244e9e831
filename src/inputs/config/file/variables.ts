/**
 * Expands environment variables in the configuration. Cluster labels are built from variables, so every Ringfence
 * release must expand a string to the same result.
 */
import type { Path, Problem } from '../problem.ts';

export type Env = Readonly<Record<string, string | undefined>>;

/** The maximum length of a string after expansion. */
const EXPANDED_MAX_CHARACTERS = 65_536;

/** Limits nesting so that a file cannot overflow the stack. No setting is more than six levels deep. */
const DEPTH_MAX = 32;

/**
 * Matches `${NAME:-}`. If `stage` has this form and the variable is empty, the stage counts as unset. This lets a file
 * make the stage optional. A default such as `${NAME:-observe}` cannot do that, because it would pin the fence to
 * `observe`.
 */
const OPTIONAL_VARIABLE = /^\$\{\w+:-\}$/;

/**
 * Returns a copy of `value` with `${NAME}` and `${NAME:-default}` expanded. This runs after YAML parsing, so that a
 * variable can never add a setting.
 */
export function expandVariables(
  value: unknown,
  env: Env,
): { readonly value: unknown; readonly problems: readonly Problem[] } {
  const problems: Problem[] = [];
  // Detects cycles: a YAML alias can refer to a node that contains it.
  const within = new Set<object>();
  const walk = (node: unknown, path: Path): unknown => {
    if (typeof node === 'string') {
      if (!node.includes('${')) return node;
      return expandText(node, env, (message) => problems.push({ path, message }));
    }
    if (node === null || typeof node !== 'object') return node;
    if (within.has(node) || path.length > DEPTH_MAX) {
      const message = within.has(node) ? 'an alias that refers to itself' : `nested deeper than ${DEPTH_MAX} levels`;
      problems.push({ path, message });
      return null;
    }
    within.add(node);
    const out = Array.isArray(node) ? node.map((item, i) => walk(item, [...path, i])) : walkMap(node, path);
    within.delete(node);
    return out;
  };
  const walkMap = (node: object, path: Path): unknown => {
    const out: Record<string, unknown> = {};
    for (const [key, item] of Object.entries(node)) {
      const at = [...path, key];
      // Assigning to `__proto__` would not create an entry, so report it here. No setting has this name.
      if (key === '__proto__') problems.push({ path: at, message: 'unknown key' });
      else out[key] = walk(item, at);
      if (key === 'stage' && out[key] === '' && OPTIONAL_VARIABLE.test(`${item}`)) delete out[key];
    }
    return out;
  };
  return { value: walk(value, []), problems };
}

export function lookUp(env: Env, name: string): string | undefined {
  return Object.hasOwn(env, name) ? env[name] : undefined;
}

function expandText(text: string, env: Env, problem: (message: string) => void): string {
  const out = text.replace(/\$\{([^}]*)(\}?)/g, (whole, inside: string, close: string) => {
    const match = /^([A-Za-z_][A-Za-z0-9_]*)(?::-([\s\S]*))?$/.exec(inside);
    if (match === null || close === '') {
      problem(`a variable must have the form \${NAME} or \${NAME:-default}`);
      return whole;
    }
    const [, name = '', fallback] = match;
    const set = lookUp(env, name);
    if (fallback !== undefined) return set === undefined || set === '' ? fallback : set;
    if (set !== undefined) return set;
    problem(`variable ${name} is not set (set it, or use \${${name}:-default})`);
    return whole;
  });
  if (out.length > EXPANDED_MAX_CHARACTERS) {
    problem(`longer than ${EXPANDED_MAX_CHARACTERS} characters after its variables are expanded`);
    return '';
  }
  return out;
}
