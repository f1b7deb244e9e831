/** Warnings and notes about a valid configuration file. They are never fatal. `check-config` and `run` print them. */
import { parseCidr, unmapCidr } from '../../core/policy/admission.ts';
import { valueAt } from './file/fields.ts';
import { ofSamples } from './gateway.ts';
import type { Path, Problem } from './problem.ts';
import type { FenceConfig } from './resolve.ts';
import type { ConfigFile, FenceFile } from './schema.ts';

export interface Note extends Problem {
  readonly level: 'info' | 'warn';
}

type Say = (level: Note['level'], message: string, ...path: Path) => void;

/** A shorter token could be brute-forced over the network. */
const TOKEN_MIN_CHARACTERS = 16;

/** `raw` is `file` before defaults were applied, and `fences` are its resolved fences. */
export function findNotes(file: ConfigFile, raw: unknown, fences: readonly FenceConfig[]): Note[] {
  const notes: Note[] = [];
  const say: Say = (level, message, ...path) => notes.push({ level, path, message });
  file.fences.forEach((fence, i) => {
    const note: Say = (level, message, ...path) => say(level, message, 'fences', i, ...path);
    const resolved = fences[i];
    const stage = resolved?.stage ?? resolved?.floor ?? 'observe';
    if (fence.stage === undefined || fence.stage === 'auto') noteStart(fence, file.stateFile, stage, note);
    noteTls(fence, (...path) => isSet(raw, ['fences', i, ...path]), note);
    noteAnywhere(fence, stage, note);
    noteAdmission(fence, stage, note);
    if (fence.listen !== undefined && fence.app.sends === 'own' && fence.wire !== 'own' && stage === 'accept') {
      note(
        'warn',
        "in listen mode the app's outbound connections bypass the fence. This app sets its own cluster label, so those connections carry the label even at accept. Members without label support drop that gossip",
        'wire',
      );
    }
    if (fence.listen !== undefined && fence.engine === 'linux') {
      note('info', 'has no effect: listen mode always uses Node.js sockets', 'engine');
    }
  });
  if (file.gateway !== undefined) {
    const found = ofSamples(file.gateway, (fence) => {
      const ofFence: Note[] = [];
      const note: Say = (level, message, ...path) => ofFence.push({ level, path, message });
      noteAnywhere(fence, fence.stage ?? 'observe', note);
      return ofFence;
    });
    notes.push(...found.map((one) => ({ ...one, path: ['gateway', ...one.path] })));
  }
  const { writeToken } = file.admin;
  if (writeToken !== '' && writeToken.length < TOKEN_MIN_CHARACTERS) {
    say(
      'warn',
      `is shorter than ${TOKEN_MIN_CHARACTERS} characters, so it may be easy to guess: use a longer token`,
      'admin',
      'writeToken',
    );
  }
  return notes;
}

/** Adds the notes that apply to any fence, whether it is configured under `fences` or run by a gateway. */
function noteAnywhere(fence: FenceFile, stage: string, note: Say): void {
  noteInspection(fence, stage, note);
  noteWideNetworks(fence, note);
  if (fence.encryption.reseal === 'on') noteReseal(fence, stage, note);
  if (fence.transparent?.whenDown === 'open') {
    note('warn', 'gossip is NOT FILTERED while this fence is down', 'transparent', 'whenDown');
  }
}

/** A CIDR with a shorter prefix causes a warning. The largest private network, fc00::/7, has this prefix length. */
const PREFIX_MIN_BITS = 7;

/** Warns even at `observe`, because a command can change the stage without an edit of the file. */
function noteWideNetworks({ admit }: FenceFile, note: Say): void {
  for (const [i, text] of admit.cidrs.entries()) {
    const cidr = parseCidr(text);
    if (cidr === undefined) continue;
    const { prefix, family } = unmapCidr(cidr);
    if (prefix >= PREFIX_MIN_BITS) continue;
    const whom = prefix === 0 ? `EVERY ${family.replace('ip', 'IP')} ADDRESS` : 'FAR MORE THAN ONE NETWORK';
    const effect =
      'at the stages accept and label, other rings can send unlabelled gossip to the app. At every stage, the app can send gossip to other rings';
    note(
      'warn',
      `${text} ALLOWS ${whom}: ${effect}; use the members' own network or DNS name instead`,
      'admit',
      'cidrs',
      i,
    );
  }
}

function noteStart({ stage }: FenceFile, stateFile: string, floor: string, note: Say): void {
  const first = `${stateFile === '' ? '' : 'the state file, then '}the peers' fences`;
  const last =
    floor === 'accept'
      ? 'accept, because the fence must add or strip the cluster label (see app.sends, app.takes and wire)'
      : 'observe';
  const what = stage === 'auto' ? 'the stage is auto' : 'no stage is set';
  note('info', `${what}: the initial stage comes from ${first}, and defaults to ${last}`);
}

/** `has` returns whether the file sets a value explicitly, even if it equals the default. */
function noteTls({ app, tls }: FenceFile, has: (...path: Path) => boolean, note: Say): void {
  if (!app.transport.endsWith('-tls')) {
    for (const key of ['clientAuth', 'verifyServer'] as const) {
      if (has('tls', key))
        note('warn', `has no effect: app.transport ${app.transport} does not terminate TLS`, 'tls', key);
    }
    return;
  }
  if (!tls.clientAuth) {
    const message = "anyone can open a TLS connection to this fence, and reach the app with the fence's certificate";
    note('warn', message, 'tls', 'clientAuth');
  }
  if (tls.verifyServer === 'none') {
    note(
      'warn',
      'the fence does not verify the certificates of the members that it connects to',
      'tls',
      'verifyServer',
    );
  }
}

/** Whether the file explicitly sets the value at `path`. `raw` is the file before defaults were applied. */
export function isSet(raw: unknown, path: Path): boolean {
  return valueAt(raw, path) !== undefined;
}

function noteInspection({ admit, limits, quarantine }: FenceFile, stage: string, note: Say): void {
  if (limits.inspectBytesPerSecond === 0) {
    if (admit.names.length > 0) {
      note('warn', 'has no effect while inspection is off, because member names are never learned', 'admit', 'names');
    }
    note(
      'warn',
      'inspection is off, so the fence cannot list members or detect merges',
      'limits',
      'inspectBytesPerSecond',
    );
  }
  if (quarantine && (admit.dns.length > 0 || admit.pods !== undefined)) {
    const why = `${admit.dns.length > 0 ? 'DNS' : 'the API server'} can be slow to list a new member, so admit.names is the only allowlist setting that quarantine uses`;
    note('info', `ignores the members' addresses: ${why}`, 'quarantine');
  }
  if (quarantine && stage === 'observe')
    note('warn', 'has no effect at observe, which does not modify gossip', 'quarantine');
}

function noteReseal({ listen }: FenceFile, stage: string, note: Say): void {
  const say = (level: Note['level'], message: string) => note(level, message, 'encryption', 'reseal');
  say(
    'info',
    'is safe only once every fence of the ring has the keys: a fence without them would forward gossip that its app cannot decrypt',
  );
  if (stage === 'observe') say('warn', 'has no effect at observe, which does not modify gossip');
  if (listen !== undefined) {
    say(
      'warn',
      "in listen mode the app's outbound connections bypass the fence, so only the app's replies are re-encrypted",
    );
  }
}

/** Adds notes on which peers are allowed even if they send no cluster label. */
function noteAdmission({ admit, stage: written }: FenceFile, stage: string, note: Say): void {
  const { cidrs, dns, pods, names } = admit;
  const byAddress = cidrs.length + dns.length > 0 || pods !== undefined;
  if (!byAddress && names.length === 0) {
    if (stage === 'observe' && written !== 'auto') return;
    const until = stage === 'enforce' ? 'outbound gossip to any address' : 'unlabelled gossip from any address';
    const when = written === 'auto' ? 'at accept or higher' : `at stage ${stage}`;
    note(
      'warn',
      `NO ALLOWLIST ${when}: ${until} is allowed; list the members in admit.cidrs, admit.dns or admit.pods`,
      'admit',
    );
  } else if (!byAddress) {
    const message =
      'admit.names filters only known members, so unknown addresses are still allowed: add cidrs, dns or pods';
    note('warn', message, 'admit', 'names');
  }
  if (cidrs.length > 0 && dns.length > 0) {
    note('info', 'one match is enough: an address in cidrs is allowed even if DNS does not list it', 'admit', 'dns');
  }
  if (pods !== undefined && cidrs.length + dns.length > 0) {
    note(
      'info',
      'one match is enough: an address in cidrs or dns is allowed even if it does not belong to a selected pod',
      'admit',
      'pods',
    );
  }
}
