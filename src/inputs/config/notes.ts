/** Warnings and notes about a valid file. `check-config` and `run` print them, but they are never fatal. */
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
        'a listen fence does not see what the app dials: the app (sends own) puts its label on the wire at accept too, and members that predate labels drop it',
        'wire',
      );
    }
    if (fence.listen !== undefined && fence.engine === 'linux') {
      note('info', 'has no effect: listen mode has one engine, Node.js sockets', 'engine');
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
    say('warn', `is shorter than ${TOKEN_MIN_CHARACTERS} characters`, 'admin', 'writeToken');
  }
  return notes;
}

/** Notes that apply both to an entry of `fences` and to a gateway's fences. */
function noteAnywhere(fence: FenceFile, stage: string, note: Say): void {
  noteInspection(fence, stage, note);
  noteWideNetworks(fence, note);
  if (fence.encryption.reseal === 'on') noteReseal(fence, stage, note);
  if (fence.transparent?.whenDown === 'open') {
    note('warn', 'gossip passes UNFENCED while this fence is down', 'transparent', 'whenDown');
  }
}

/** The prefix length of the largest private network, fc00::/7. */
const PREFIX_MIN_BITS = 7;

/** Also warns at `observe`, because a command can change the stage without changing the file. */
function noteWideNetworks({ admit }: FenceFile, note: Say): void {
  for (const [i, text] of admit.cidrs.entries()) {
    const cidr = parseCidr(text);
    if (cidr === undefined) continue;
    const { prefix, family } = unmapCidr(cidr);
    if (prefix >= PREFIX_MIN_BITS) continue;
    const whom = prefix === 0 ? `EVERY ${family.replace('ip', 'IP')} ADDRESS` : 'FAR MORE THAN ONE NETWORK';
    const effect =
      'unlabelled frames of other rings pass at accept and label, and outbound frames go to them at every stage';
    note('warn', `${text} ADMITS ${whom}: ${effect}; name the members' own network or DNS name`, 'admit', 'cidrs', i);
  }
}

/** Explains at which stage a fence starts if none is configured. */
function noteStart({ stage }: FenceFile, stateFile: string, floor: string, note: Say): void {
  const first = `${stateFile === '' ? '' : 'the state file, then '}the fences of the first peers`;
  const last = floor === 'accept' ? 'accept, because the app and the wire have different label modes' : 'observe';
  const what = stage === 'auto' ? 'auto' : 'no stage is set';
  note('info', `${what}: ${first} say where it starts; without an answer at ${last}`);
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
    const message = "anyone may open TLS to this fence, and speak to the app with the fence's certificate";
    note('warn', message, 'tls', 'clientAuth');
  }
  if (tls.verifyServer === 'none') {
    note('warn', 'no certificate of a member that the fence dials is verified', 'tls', 'verifyServer');
  }
}

/** Whether the file explicitly sets the value at `path`. `raw` is the file before defaults were applied. */
export function isSet(raw: unknown, path: Path): boolean {
  return valueAt(raw, path) !== undefined;
}

/** Notes the limitations of inspection and quarantine under this fence's settings. */
function noteInspection({ admit, limits, quarantine }: FenceFile, stage: string, note: Say): void {
  if (limits.inspectBytesPerSecond === 0) {
    if (admit.names.length > 0) {
      note('warn', 'has no effect while inspection is off, because member names are never learned', 'admit', 'names');
    }
    note(
      'warn',
      'inspection is off: members are not known, and no merge alarm is raised',
      'limits',
      'inspectBytesPerSecond',
    );
  }
  if (quarantine && (admit.dns.length > 0 || admit.pods !== undefined)) {
    const why = `${admit.dns.length > 0 ? 'DNS' : 'the API server'} lags behind the ring, so of the admission rules only admit.names decides what is stripped`;
    note('info', `strips no member because of its address: ${why}`, 'quarantine');
  }
  if (quarantine && stage === 'observe') note('warn', 'has no effect at observe, which changes nothing', 'quarantine');
}

function noteReseal({ listen }: FenceFile, stage: string, note: Say): void {
  const say = (level: Note['level'], message: string) => note(level, message, 'encryption', 'reseal');
  say(
    'info',
    'is safe once every fence of the ring has the keys: one without them would hand its app frames that the app cannot decrypt',
  );
  if (stage === 'observe') say('warn', 'has no effect at observe, which changes nothing');
  if (listen !== undefined) {
    say('warn', 'a listen fence does not see what the app dials: only its answers are encrypted again');
  }
}

/** Notes which peers the allowlist allows without a cluster label. */
function noteAdmission({ admit, stage: written }: FenceFile, stage: string, note: Say): void {
  const { cidrs, dns, pods, names } = admit;
  const byAddress = cidrs.length + dns.length > 0 || pods !== undefined;
  if (!byAddress && names.length === 0) {
    if (stage === 'observe' && written !== 'auto') return;
    const until = stage === 'enforce' ? 'outbound frames to anyone' : 'unlabelled frames of anyone';
    const when = written === 'auto' ? 'from accept on' : `at stage ${stage}`;
    note(
      'warn',
      `NO ADMISSION RULES ${when}: ${until} pass; name the members in admit.cidrs, admit.dns or admit.pods`,
      'admit',
    );
  } else if (!byAddress) {
    const message =
      'admit.names alone admits every address at which gossip has not named a member yet: add cidrs, dns or pods';
    note('warn', message, 'admit', 'names');
  }
  if (cidrs.length > 0 && dns.length > 0) {
    note(
      'info',
      'one matching rule is enough: an address in cidrs is admitted even if DNS does not list it',
      'admit',
      'dns',
    );
  }
  if (pods !== undefined && cidrs.length + dns.length > 0) {
    note(
      'info',
      'one matching rule is enough: an address in cidrs or dns is admitted even if it is not one of these pods',
      'admit',
      'pods',
    );
  }
}
