/** The label selectors and field selectors of the Kubernetes API. */

import type { Query } from '../../../src/inputs/kubernetes/api.ts';
import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';

/** Commas separate the terms, except within parentheses. */
const TERM = /[^,(]+(\([^)]*\))?/g;

export function isSelected(object: object, { labelSelector = '', fieldSelector = '' }: Query): boolean {
  const labels = fieldsOf(fieldAt(object, 'metadata.labels'));
  return matches(labelSelector, (key) => labels[key]) && matches(fieldSelector, (path) => fieldAt(object, path));
}

function fieldAt(object: unknown, path: string): unknown {
  return path.split('.').reduce((value, key) => fieldsOf(value)[key], object);
}

function matches(selector: string, lookUp: (key: string) => unknown): boolean {
  return (selector.match(TERM) ?? []).every((term) => {
    const [, key = '', operator, operand = ''] =
      /^!?([^ !=]+)(?:(!=|==?| in | notin )\(?([^)]*)\)?)?$/.exec(term) ?? [];
    if (key === '') throw new Error(`the selector ${term} is not supported`);
    if (operator === undefined) return (lookUp(key) !== undefined) !== term.startsWith('!');
    const isAmong = operand.split(',').some((value) => value === lookUp(key));
    return operator === '!=' || operator === ' notin ' ? !isAmong : isAmong;
  });
}
