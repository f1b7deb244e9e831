/**
 * Matches a label selector in the same way as the API server. This is needed for a pod that the API server has not
 * stored yet.
 */

const REQUIREMENT = /^(!?)([^\s=!]+)\s*(==|=|!=|in|notin)?\s*\(?([^()]*)\)?$/;

interface Requirement {
  readonly text: string;
  /** Whether the key follows an exclamation mark. */
  readonly isNegated: boolean;
  readonly key: string;
  readonly operator: string | undefined;
  readonly values: readonly string[];
}

/** `selector` must already have passed the validation in config/pods-schema.ts. */
export function requirementsOf(selector: string): readonly Requirement[] {
  // Commas in parentheses separate values, not requirements.
  return (selector.match(/(?:\([^)]*\)|[^,])+/g) ?? []).map((text) => {
    const [, not, key = '', operator, list = ''] = REQUIREMENT.exec(text.trim()) ?? [];
    return { text, isNegated: not !== '', key, operator, values: list.split(',').map((value) => value.trim()) };
  });
}

export function matchesSelector(selector: string, labels: Readonly<Record<string, string>>): boolean {
  return requirementsOf(selector).every(({ isNegated, key, operator, values }) => {
    if (operator === undefined) return Object.hasOwn(labels, key) !== isNegated;
    const isListed = values.some((value) => value === labels[key]);
    return operator === '!=' || operator === 'notin' ? !isListed : isListed;
  });
}
