import type { Source } from '../../src/policy/source.ts';

export const dnsSources = (names: readonly string[]): Source[] => names.map((name) => ({ kind: 'dns', name }));
