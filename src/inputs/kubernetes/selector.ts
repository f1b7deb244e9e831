/**
 * Matches a label selector in the same way as the API server. This is needed for a pod that the API server has not
 * stored yet.
 */

const REQUIREMENT = /^(!?)([^\s=!]+)\s*(==|=|!=|in|notin)?\s*\(?([^()]*)\)?$/;

/** `selector` must already have passed the validation in config/pods-schema.ts. */
export function matchesSelector(selector: string, labels: Readonly<Record<string, string>>): boolean {
  // Commas in parentheses separate values, not requirements.
  return selector.split(/,(?![^(]*\))/).every((requirement) => {
    const [, not, key = '', operator, list = ''] = REQUIREMENT.exec(requirement.trim()) ?? [];
    if (operator === undefined) return Object.hasOwn(labels, key) === (not === '');
    const isListed = list.split(',').some((value) => value.trim() === labels[key]);
    return operator === '!=' || operator === 'notin' ? !isListed : isListed;
  });
}
