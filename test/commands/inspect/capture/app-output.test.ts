/** Logs and member lists that are given instead of a capture. */

import t from 'tap';
import { CAPTURE_SENTENCES } from '../../../../src/commands/inspect/capture/format.ts';
import { HEX_LINE_MAX_CHARS } from '../../../../src/commands/inspect/capture/hex/lines.ts';
import { encodeMessage } from '../../../../src/core/protocol/messages.ts';
import { alive } from '../../../core/gossip/frames.ts';
import { matches } from '../../../matches.ts';
import { readAll } from './build.ts';

const SUSPECT = 'Suspect one has failed, no acks received';
const LOG = `2026/01/02 10:00:00 [INFO] memberlist: ${SUSPECT}\n`;
const LOGFMT = `ts=2026-01-02T10:00:00.1Z caller=memberlist_logger.go:74 level=info msg="${SUSPECT}"\n`;
const JSON_LOG = JSON.stringify({ caller: 'memberlist_logger.go:74', level: 'info', msg: SUSPECT });
const PAGE = { Now: '2026-01-02T10:00:00Z', Memberlist: {}, SortedMembers: [{ Name: 'one', Addr: '10.0.0.1' }] };

const SAMPLES = {
  app_log: {
    memberlist: LOG,
    serf: '==> Starting Serf agent...\n\n    2026/01/02 10:00:00 [INFO] serf: EventMemberJoin: one 10.0.0.1\n',
    consul: '2026-01-02T10:00:00.000Z [WARN]  agent.server.memberlist.lan: memberlist: Refuting a suspect message\n',
    'consul as JSON': '{"@level":"info","@message":"Consul agent running!","@module":"agent"}\n',
    logfmt: LOGFMT,
    JSON: JSON_LOG,
    "in Docker's JSON": JSON.stringify({ log: JSON_LOG, stream: 'stderr' }),
    alertmanager: 'time=2026-01-02T10:00:00.000Z level=INFO source=cluster.go:699 msg="gossip settled; proceeding"\n',
    'with colours': '10:00:00 [\x1b[33mWARN\x1b[0m] no leader\n',
    'one message': `memberlist: ${SUSPECT}`,
    'with what looks like a summary of a packet': `${LOG}${LOG}10.0.0.1 > 10.0.0.2: timeout\n`,
  },
  member_list: {
    serf: 'one  10.0.0.1:7946  alive  role=web\ntwo  [fd00::2]:7946  failed\n',
    'serf as JSON': JSON.stringify({ members: [{ name: 'one', addr: '10.0.0.1:7946', port: 7946 }] }, null, 2),
    consul:
      'Node  Address        Status  Type    Build  Protocol  DC\none   10.0.0.1:8301  alive   server  1.7.0  2         dc1\n',
    "consul's API": '[{"Name":"one","Addr":"10.0.0.1","Port":8301,"Status":1,"ProtocolCur":2}]',
    "dskit's page": '<!DOCTYPE html>\n<html>\n<head>\n    <title>Memberlist Status</title>\n</head>\n',
    "dskit's page as text": 'Memberlist Status\nCurrent time: 2026-01-02\n',
    "dskit's JSON": JSON.stringify(PAGE, null, 2),
    "dskit's JSON in one long line": JSON.stringify({ ...PAGE, Store: 'x'.repeat(HEX_LINE_MAX_CHARS) }),
  },
} as const;

for (const reason of ['app_log', 'member_list'] as const) {
  t.test(reason, async (t) => {
    for (const [name, text] of Object.entries(SAMPLES[reason])) {
      const windows = Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le');
      t.strictSame(readAll([Buffer.from(text)]).failure, { reason, at: 0 }, name);
      t.strictSame(
        readAll([windows.subarray(0, 7), windows.subarray(7)]).failure,
        { reason, at: 0 },
        `${name}, UTF-16`,
      );
    }
    matches(t, CAPTURE_SENTENCES[reason], /ringfence check/);
    matches(t, CAPTURE_SENTENCES[reason], /docs\/oncall\/messages\.md/);
  });
}

t.test('packets among the lines of a log are still read, and their damage is still named', async (t) => {
  const hex = Buffer.from(encodeMessage(alive('one'))).toString('hex');
  const read = (text: string) => readAll([Buffer.from(text)]);
  matches(t, read(`${LOG}${hex}\n${LOG}`), { failure: undefined, frames: [{ number: 1 }] });
  t.equal(read(`${LOG}${hex.slice(0, -8)}\n`).failure?.reason, 'hex_cut');
  t.equal(read(`${LOG.repeat(9)}${hex}\n${hex.replace('0', 'O')}\n`).failure?.reason, 'hex_line');
  t.equal(read('The level of the river fell.\nAll members are alive.\n').failure?.reason, 'no_hex');
});
