/** Only decide.ts may decide whether a ring is healthy or protected. These rules recognise the ways of deciding it. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

const ROOT = join(import.meta.dirname, '..', '..', '..');
const DECIDER = 'report/verdict/decide.ts';

interface Rule {
  readonly what: string;
  readonly pattern: RegExp;
  /** Code that breaks the rule. */
  readonly example: string;
  /** The files that only declare the terms, or put the result into words. */
  readonly allowedIn?: readonly string[];
}

const RULES: readonly Rule[] = [
  {
    what: 'declares a ring healthy',
    pattern: /found\(\s*'isolated'|kind: 'own',\s+head/,
    example: "problems.length === 0 && found('isolated', facts)",
  },
  {
    what: 'sets health or protection',
    pattern: /\b(health|protection)(:| =) (.* \? )?'(healthy|unhealthy|no_problem_seen|full|partial|none)'/,
    example: "const protection = stage === 'enforce' ? 'full' : 'partial';",
  },
  {
    what: 'derives health from the kind of a verdict',
    pattern: /(verdict(\??\.kind)? [!=]== 'own')|[!=]== '(no_merge_seen|unsure)'/,
    example: "const isHealthy = verdict.kind === 'own';",
  },
  {
    what: 'lists the healthy or the broken kinds',
    pattern: /\[[^[\]]*'no_merge_seen'[^[\]]*\]|'cut_off',\s+'merged',\s+'split'/,
    example: "['own', 'no_merge_seen'].includes(kind)",
    allowedIn: ['report/findings/row.ts', 'control/api/overview.ts'],
  },
  {
    what: 'ranks verdicts',
    pattern: /VERDICT_KINDS\.indexOf/,
    example: 'VERDICT_KINDS.indexOf(a.kind) - VERDICT_KINDS.indexOf(b.kind)',
  },
  {
    what: 'says that a ring is healthy',
    pattern: /['`].*\bhealthy,? (and|but)\b.*['`]/,
    example: "const head = 'Gossip is healthy and protected';",
    allowedIn: ['report/verdict/wording.ts', 'report/verdict/overall.ts'],
  },
];

const SOURCES = globSync('**/*.{ts,tsx}', { cwd: join(ROOT, 'src') }).map((file) => ({
  file,
  code: readFileSync(join(ROOT, 'src', file), 'utf8').replace(/^\s*(\/\/|\/?\*).*$/gm, ''),
}));

for (const { what, pattern, example, allowedIn = [] } of RULES) {
  t.test(`no other file ${what}`, async (t) => {
    t.ok(pattern.test(example), 'the rule recognises its example');
    const others = SOURCES.filter(({ file }) => file !== DECIDER && !allowedIn.includes(file));
    t.ok(others.length > 500, `${others.length} files`);
    t.strictSame(
      others.flatMap(({ file, code }) => pattern.exec(code)?.map((text) => `${file}: ${text}`)[0] ?? []),
      [],
    );
  });
}

t.test('ARCHITECTURE.md names that one file', async (t) => {
  const invariant = /^.* decides whether a ring is healthy or protected.*$/m.exec(
    readFileSync(join(ROOT, 'ARCHITECTURE.md'), 'utf8'),
  );
  t.strictSame(invariant?.[0].match(/[\w/-]+\.ts/g), [DECIDER]);
});
