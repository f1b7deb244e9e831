import type { Source } from '../../../src/core/policy/source.ts';

export const dnsSources = (names: readonly string[]): Source[] => names.map((name) => ({ kind: 'dns', name }));
