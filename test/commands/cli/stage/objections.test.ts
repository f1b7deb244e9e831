/** How `ringfence stage` lists the objections of several fences. */

import t from 'tap';
import type { Block } from '../../../../src/base/terminal/layout.ts';
import { Refusal } from '../../../../src/base/terminal/print.ts';
import { effectsOfChange, reasonsForRefusal } from '../../../../src/commands/cli/stage/objections.ts';
import { objection } from '../../../control/api/samples.ts';

const about = (name: string, code: string, text: string) =>
  objection({ code, name, address: '10.0.0.2', port: 7946, text });
const WAIT = objection({ code: 'window_short', text: 'the fence must wait' });
const ROWS = [
  { cuts: [], unknown: [WAIT, about('b', 'not_asked_yet', 'was not probed'), about('c', 'not_heard', 'is silent')] },
  {
    cuts: [about('b', 'sends_unlabelled', 'sent no label')],
    unknown: [WAIT, about('c', 'not_asked_yet', 'was not probed')],
  },
];
const linesOf = (blocks: readonly Block[]) => new Refusal(blocks).lines;

t.test('after a forced change, each member has one line, with the most certain effect', async (t) => {
  t.strictSame(linesOf(effectsOfChange(ROWS)), [
    '  cuts off: b 10.0.0.2: sent no label',
    '  skipped check: the fence must wait',
    '  may cut off: c 10.0.0.2: is silent',
  ]);
});

t.test('a refusal lists every distinct reason', async (t) => {
  t.strictSame(linesOf(reasonsForRefusal(ROWS)), [
    '  would cut off: b 10.0.0.2: sent no label',
    '  unknown: the fence must wait',
    '  unknown: b 10.0.0.2: was not probed',
    '  unknown: c 10.0.0.2: is silent',
    '  unknown: c 10.0.0.2: was not probed',
  ]);
});
