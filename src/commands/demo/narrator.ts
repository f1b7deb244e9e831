/** Prints the demo's events in the terminal, one line each. */

import { paragraph } from '../../base/terminal/layout.ts';
import { print } from '../../base/terminal/print.ts';
import type { Terminal } from '../../base/terminal/style.ts';
import { clipped, timeOfDay, toned } from '../../base/terminal/text.ts';

const TONES = { blue: 'blue', green: 'good', fence: 'warn', alarm: 'bad', dim: 'dim', plain: undefined } as const;
export type NarratorTone = keyof typeof TONES;

/** A line can quote text that came from another member, so its length is limited. */
const LINE_CHARS_MAX = 200;

export interface Narrator {
  /** Prints a line without a timestamp, such as a heading or a hint. */
  print(line: string): void;
  /** Prints an event with a timestamp. `who` names what the event is about, such as a fence. */
  say(tone: NarratorTone, who: string, what: string): void;
}

export function createNarrator(out: Terminal): Narrator {
  return {
    print: (line) => void out.write(`${line}\n`),
    say(tone, who, what) {
      const time = timeOfDay(Date.now());
      const head = [toned('dim', time), '  ', toned(TONES[tone], who.padEnd(12)), '  '];
      print([paragraph(head, clipped(what, LINE_CHARS_MAX))], out);
    },
  };
}
