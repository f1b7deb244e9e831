import { execFileSync } from 'node:child_process';
import t from 'tap';
import { shellWord } from '../../../../src/core/protocol/codec/text.ts';

t.test('a shell reads each word as it was', async (t) => {
  const words = ['tempo.prod', '', 'a b', "it's", '$(echo x)', '`echo x`', '*', 'a;b', '\\x22', '~', 'http://[::1]:1'];
  const read = execFileSync('sh', ['-c', `printf '%s\\n' ${words.map(shellWord).join(' ')}`], { encoding: 'utf8' });
  t.strictSame(read.split('\n').slice(0, -1), words);
});
