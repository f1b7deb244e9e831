/** Decides from the apps' own logs and member tables whether they are unhealthy. It knows nothing of fences. Pure. */

/** A log line or a wrong member table. */
export interface Symptom {
  /** Since the event began. */
  readonly atMs: number;
  /** The member whose app shows it. */
  readonly member: string;
  readonly text: string;
  /** The app coped, for example with an indirect ping. It is then neither unhealthy nor clearly healthy. */
  readonly isMinor: boolean;
}

/** Apps that have been unhealthy for this long must not be reported as healthy. */
export const UNHEALTHY_MS = 90_000;
/** Symptoms this close together belong to one episode. The longest push/pull interval is Alertmanager's 60 s. */
const GAP_MS = 65_000;
/** The apps count as unhealthy for this long after an episode's last symptom. */
const AFTERMATH_MS = 15_000;
/** A harmless event may cause symptoms for this long, as one slow moment does. */
const BRIEF_MS = 30_000;

const FAILURE =
  /Push\/Pull with .* failed|Suspect .* has failed|Marking .* as failed|Refuting a|but (UDP|other) probes failed|WriteTo failed|failed to send reliable/i;
const MINOR_FAILURE =
  /memberlist.*(fail|error|\[ERR|\[WARN)|Failed (UDP |fallback (TCP )?)?ping|level=(warn|error).*TCPTransport/i;

/** `departed` has the names and addresses of members that were stopped. An app is expected to fail to reach those. */
export function readLogLine(line: string, departed: readonly string[]): Pick<Symptom, 'text' | 'isMinor'> | undefined {
  if (departed.some((identity) => line.includes(identity))) return undefined;
  if (FAILURE.test(line)) return { text: line, isMinor: false };
  return MINOR_FAILURE.test(line) ? { text: line, isMinor: true } : undefined;
}

interface Episode {
  readonly fromMs: number;
  toMs: number;
}

function episodesOf(symptoms: readonly Symptom[]): Episode[] {
  const episodes: Episode[] = [];
  for (const atMs of symptoms.map((one) => one.atMs).sort((a, b) => a - b)) {
    const last = episodes.at(-1);
    if (last !== undefined && atMs - last.toMs <= GAP_MS) last.toMs = atMs;
    else episodes.push({ fromMs: atMs, toMs: atMs });
  }
  return episodes;
}

/** Whether the apps had been unhealthy for `UNHEALTHY_MS` at `atMs`, and still were. */
export function isUnhealthyAt(symptoms: readonly Symptom[], atMs: number): boolean {
  return episodesOf(symptoms.filter(({ isMinor }) => !isMinor)).some(
    ({ fromMs, toMs }) => Math.min(atMs, toMs) - fromMs >= UNHEALTHY_MS && atMs <= toMs + AFTERMATH_MS,
  );
}

/**
 * Whether the apps were healthy throughout. A fault that lasts may show only once in a run, because a push/pull picks
 * its peer at random. So brief symptoms are tolerated only if the event was harmless.
 */
export function wereHealthy(symptoms: readonly Symptom[], isHarmless: boolean): boolean {
  if (!isHarmless) return symptoms.length === 0;
  return episodesOf(symptoms.filter(({ isMinor }) => !isMinor)).every(({ fromMs, toMs }) => toMs - fromMs <= BRIEF_MS);
}
