/** The wording of every finding. Other tests assert codes and facts. */
import t from 'tap';
import { matchesSnapshot } from '../../snapshot.ts';
import { SAMPLE_FINDINGS } from './samples.ts';

t.test('every finding', async (t) => {
  const entries = SAMPLE_FINDINGS.map(({ code, level, text, headline }) => {
    const fields =
      headline === undefined ? { text } : { head: headline.head, text: headline.text, short: headline.short };
    const lines = Object.entries(fields).flatMap(([name, value]) => (value === '' ? [] : `  ${name}: ${value}\n`));
    return `${code} (${level})\n${lines.join('')}`;
  });
  matchesSnapshot(t, 'findings', entries.join('\n'));
});
