import t from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';

const LISTEN = { transparent: undefined, listen: ':7946' };
const SETS_LABEL = { address: '127.0.0.1:7947', sends: 'own', takes: 'any' };
const DNS = { dns: ['ring.test'] };
const CIDRS = { cidrs: ['10.0.0.0/24'] };

/** Each case has a note, settings that cause it, and the changes to those settings that remove it. */
const CASES: [note: RegExp, settings: object, without: object[]][] = [
  [
    /always uses Node\.js sockets/,
    { ...LISTEN, app: SETS_LABEL, stage: 'accept', engine: 'linux' },
    [{ engine: undefined }, { transparent: { port: 7946 }, listen: undefined, app: undefined }],
  ],
  [
    /carry the label even at accept/,
    { ...LISTEN, app: SETS_LABEL, wire: 'none', stage: 'accept' },
    [{ stage: 'label' }],
  ],
  [/DNS can be slow to list/, { quarantine: true, admit: { ...DNS, names: ['a-*'] } }, [{ quarantine: false }]],
  [/can be slow to list/, { quarantine: true, admit: { ...DNS, names: ['a-*'] } }, [{ admit: { names: ['a-*'] } }]],
  [/one match is enough/, { admit: { ...DNS, ...CIDRS } }, [{ admit: DNS }, { admit: CIDRS }]],
  [/the stage is auto: .* defaults to observe$/, { stage: 'auto' }, [{ stage: undefined }, { stage: 'observe' }]],
];

t.test('a note appears only with the settings that it is about', async (t) => {
  const hasNote = (note: RegExp, settings: object) => {
    const fences = [{ name: 'blue', cluster: 'blue', transparent: { port: 7946 }, stage: 'enforce', ...settings }];
    return parseConfig(JSON.stringify({ fences }), 'f.yaml', {}).notes.some(({ text }) => note.test(text));
  };
  for (const [note, settings, without] of CASES) {
    t.ok(hasNote(note, settings), note.source);
    for (const change of without) t.notOk(hasNote(note, { ...settings, ...change }), JSON.stringify(change));
  }
});
