/** The table of node platforms in docs/install/platforms.md. */

import { PLATFORMS, type Platform } from '../src/commands/check/platforms.ts';
import { asSentence, sentences } from '../src/report/findings/words.ts';
import { withSection } from './generated-section.ts';

export function withPlatforms(page: string): string {
  const head = ['| platform | works | evidence | notes |', '|---|---|---|---|'];
  return withSection(page, 'src/commands/check/platforms.ts', [...head, ...PLATFORMS.map(rowOf)].join('\n'));
}

function rowOf(platform: Platform): string {
  const { name, works, evidence = 'none', notes = '' } = platform;
  const reason = platform.works !== 'yes' && asSentence(platform.because);
  return `| ${[`**${name}**`, works, evidence, sentences(reason, notes)].join(' | ')} |`;
}
