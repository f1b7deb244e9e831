/** Runs one case: forms a fenced ring and its unfenced twin, applies the event to both, and records what follows. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Dist } from '../lab/dist.ts';
import { createLab } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { type Deployment, deploy, type Reporter, UNFENCED } from './deployments.ts';
import { type Case, EVENTS, printCase } from './draw.ts';
import { involvedIn, RUN_EVENT } from './events.ts';
import type { Recording } from './judge.ts';
import { isUnhealthyAt, type Symptom, UNHEALTHY_MS } from './oracle.ts';
import type { Reading } from './readings.ts';
import { Ring } from './ring.ts';
import { askAdminApi, askStatus } from './surfaces.ts';

const POLL_MS = 5_000;
/** How long a case without symptoms is watched after its event. */
const QUIET_MS = UNHEALTHY_MS + 20_000;
/** Leaves time for a first symptom that comes late, such as a failed push/pull of Alertmanager. */
const WATCH_MAX_MS = UNHEALTHY_MS + 130_000;
const EVIDENCE = join(import.meta.dirname, '../../build/verdicts');

export interface Programs {
  readonly dist: Dist;
  readonly dskitPod: string;
}

let cases = 0;

/** Calls `onFormed` once its processes have started. Saves the logs and the readings in `evidenceOf(drawn)`. */
export async function play(drawn: Case, programs: Programs, onFormed: () => void): Promise<Recording> {
  const number = ++cases;
  const [lab, twinLab] = [createLab({ name: `fenced${number}` }), createLab({ name: `twin${number}` })];
  let deployment: Deployment | undefined;
  let run: Run | undefined;
  try {
    deployment = await deploy(lab, programs.dist, drawn);
    const fenced = new Ring(lab, deployment, drawn, programs.dskitPod);
    run = new Run(fenced, new Ring(twinLab, UNFENCED, drawn, programs.dskitPod), programs.dist);
    await run.form();
    onFormed();
    await run.awaitHealthy();
    return await run.record();
  } finally {
    run?.save(evidenceOf(drawn));
    deployment?.close();
    await Promise.all([lab.close(), twinLab.close()]);
  }
}

export function evidenceOf(drawn: Case): string {
  return join(EVIDENCE, printCase(drawn).replaceAll(' ', '_'));
}

class Run {
  readonly #fenced: Ring;
  readonly #twin: Ring;
  readonly #dist: Dist;
  readonly #symptoms = { fenced: [] as Symptom[], twin: [] as Symptom[] };
  readonly #readings: Reading[] = [];
  readonly #statusOutput: string[] = [];
  #startMs = Date.now();
  readonly #elapsed = () => Date.now() - this.#startMs;

  constructor(fenced: Ring, twin: Ring, dist: Dist) {
    this.#fenced = fenced;
    this.#twin = twin;
    this.#dist = dist;
  }

  async form(): Promise<void> {
    await this.#twin.form();
    await this.#fenced.form();
  }

  /** Every fence must first say "healthy". Otherwise a product that never says so would pass. */
  async awaitHealthy(): Promise<void> {
    for (const deadlineMs = Date.now() + PATIENCE_MS; ; await sleep(POLL_MS / 2)) {
      const others = (await this.#askAdminApis()).filter((one) => !one.saysHealthy || one.saysProblem);
      if (others.length === 0) break;
      if (Date.now() > deadlineMs) throw new Error(`not healthy before the event: ${JSON.stringify(others)}`);
    }
    await Promise.all([this.#fenced.poll(0), this.#twin.poll(0)]);
  }

  async record(): Promise<Recording> {
    const drawn = this.#fenced.case;
    this.#startMs = Date.now();
    let isEventOver = false;
    const events = [this.#fenced, this.#twin].map((ring) => RUN_EVENT[drawn.event](ring, drawn.words));
    const outcomes = Promise.allSettled(events).then(() => {
      isEventOver = true;
    });
    do {
      await sleep(POLL_MS);
      await this.#poll();
    } while (this.#elapsed() < WATCH_MAX_MS && !(isEventOver && this.#isDecided()));
    await outcomes;
    await Promise.all(events);
    await Promise.all(this.#fenced.deployment.reporters().map((reporter) => this.#askStatus(reporter)));
    await this.#poll();
    return { ...this.#symptoms, readings: this.#readings, involved: involvedIn(drawn) };
  }

  save(directory: string): void {
    mkdirSync(directory, { recursive: true });
    const write = (name: string, lines: readonly string[]) => writeFileSync(join(directory, name), lines.join('\n'));
    const timeline = [
      ...this.#symptoms.fenced.map(({ atMs, member, text }) => ({ atMs, text: `fenced ${member}: ${text}` })),
      ...this.#symptoms.twin.map(({ atMs, member, text }) => ({ atMs, text: `twin ${member}: ${text}` })),
      ...this.#readings.map(({ atMs, surface, at, detail }) => ({
        atMs,
        text: `${surface} at ${at}: ${detail}`,
      })),
    ].sort((a, b) => a.atMs - b.atMs);
    write(
      'timeline.txt',
      timeline.map(({ atMs, text }) => `${Math.round(atMs / 1_000)} s ${text}`),
    );
    write('status.txt', this.#statusOutput);
    for (const { host, app } of this.#fenced.members()) write(`app-${host.name}.log`, app.process.lines());
    for (const { name, process } of this.#fenced.deployment.reporters()) write(`fence-${name}.log`, process.lines());
  }

  /** Whether a longer watch would change nothing. */
  #isDecided(): boolean {
    const { fenced } = this.#symptoms;
    const nowMs = this.#elapsed();
    const lastMs = fenced.findLast(({ isMinor }) => !isMinor)?.atMs ?? Number.NEGATIVE_INFINITY;
    // The status commands run last, so stop right after a symptom, while the apps still count as unhealthy.
    if (isUnhealthyAt(fenced, nowMs)) return nowMs - lastMs < POLL_MS;
    const mayShowLate = EVENTS[this.#fenced.case.event].fault === 'network';
    return !mayShowLate && nowMs >= QUIET_MS && nowMs - lastMs > QUIET_MS / 2;
  }

  async #poll(): Promise<void> {
    const atMs = this.#elapsed();
    this.#symptoms.fenced.push(...(await this.#fenced.poll(atMs)));
    this.#symptoms.twin.push(...(await this.#twin.poll(atMs)));
    this.#readings.push(...(await this.#askAdminApis()));
  }

  async #askAdminApis(): Promise<Reading[]> {
    const { deployment, frozen } = this.#fenced;
    const running = deployment.reporters().filter(({ process }) => !frozen.has(process));
    const answers = running.map((reporter) =>
      askAdminApi(reporter, this.#elapsed).catch((error: unknown) => {
        // The event may have stopped this fence during the request.
        if (deployment.reporters().some(({ process }) => process === reporter.process)) throw error;
        return [];
      }),
    );
    return (await Promise.all(answers)).flat();
  }

  async #askStatus(reporter: Reporter): Promise<void> {
    const { readings, output } = await askStatus(reporter, this.#dist, this.#elapsed);
    this.#readings.push(...readings);
    this.#statusOutput.push(...output);
  }
}
