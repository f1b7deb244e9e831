/** Formats a ring's signals, for `status`, `watch` and `check`. */
import { type Block, field } from '../../../base/terminal/layout.ts';
import { type Text, toned } from '../../../base/terminal/text.ts';
import type { RingOverview } from '../../../control/api/overview.ts';
import type { ReportedSignal } from '../../../control/api/summaries.ts';
import { utcText } from '../../../report/findings/words.ts';
import { briefText, detailText, needsAttention, stateText, unmeasuredTexts } from '../../../report/page/signal-text.ts';

export type WithSignals = Pick<RingOverview, 'signals'>;

export interface SignalFormat {
  /** The other text on the screen. Its sentences are not repeated. */
  readonly shown: string;
  /** Whether to name the good signals, and to say why others are not measured. */
  readonly isVerbose?: boolean;
}

export function signalsOf(ring: WithSignals | undefined): readonly ReportedSignal[] {
  return ring?.signals ?? [];
}

/** Returns a line for each signal that needs attention, and then sums up the others. */
export function signalTexts(signals: readonly ReportedSignal[], { shown, isVerbose = false }: SignalFormat): Text[] {
  const lines: Text[] = [];
  let printed = shown;
  for (const signal of signals.filter(needsAttention)) {
    const detail = detailText(signal, printed);
    lines.push([headOf(signal), detail === '' ? '' : ` ${detail}`]);
    printed += ` ${signal.text ?? ''}`;
  }
  const good = namesIn('good', signals);
  if (isVerbose)
    return [...lines, ...(good.length === 0 ? [] : [`${good.join(', ')}: good`]), ...unmeasuredTexts(signals)];
  const summary = summaryOf(signals);
  return summary === '' ? lines : [...lines, summary];
}

/** Formats the signals as rows of a name/value list whose name column is `width` wide. */
export function signalFields(ring: WithSignals | undefined, width: number, format: SignalFormat): Block[] {
  return signalTexts(signalsOf(ring), format).map((text, i) => field(i === 0 ? 'signals' : '', text, width));
}

export function signalCell(ring: WithSignals): Text {
  const signals = signalsOf(ring);
  const tone = namesIn('bad', signals).length > 0 ? 'bad' : 'warn';
  return toned(signals.some(needsAttention) ? tone : undefined, briefText(signals));
}

function headOf(signal: ReportedSignal): Text {
  const sinceMs = Date.parse(signal.since ?? '');
  const state = signal.state === 'bad' ? toned('bad', 'BAD') : toned('warn', stateText(signal));
  return [`${signal.name}: `, state, Number.isNaN(sinceMs) ? '.' : ` since ${utcText(sinceMs)}.`];
}

function summaryOf(signals: readonly ReportedSignal[]): string {
  const good = namesIn('good', signals);
  const unmeasured = namesIn('not_measured', signals);
  if (good.length === signals.length || unmeasured.length === signals.length) return briefText(signals);
  const parts: string[] = [];
  if (good.length > 0) parts.push(`${good.length} good`);
  if (unmeasured.length > 0) parts.push(`not measured: ${unmeasured.join(', ')}`);
  return parts.join('; ');
}

function namesIn(state: string, signals: readonly ReportedSignal[]): string[] {
  return signals.filter((signal) => signal.state === state).map(({ name }) => name);
}
