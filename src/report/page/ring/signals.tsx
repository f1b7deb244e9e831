/** The signals that decide whether a ring is healthy, and what the ones that are not good have seen. */
import type { VNode } from 'preact';
import type { ReportedSignal } from '../../admin/overview/model.ts';
import { Icon, type IconProps } from '../parts/icon.tsx';
import { Ago } from '../parts/time.tsx';
import { detailText, needsAttention, stateText, unmeasuredTexts } from '../signal-text.ts';

const ICONS: ReadonlyMap<string, IconProps> = new Map([
  ['good', { shape: 'check', tone: 'own' }],
  ['bad', { shape: 'cross', tone: 'foreign', style: 'filled' }],
  ['not_measured', { shape: 'dash', tone: 'soft' }],
]);
const UNKNOWN_ICON: IconProps = { shape: 'question' };

interface SignalsProps {
  readonly signals: readonly ReportedSignal[];
  /** The other text on the screen. Its sentences are not repeated. */
  readonly shown: string;
}

export function SignalList({ signals, shown }: SignalsProps): VNode {
  const details = signals
    .filter(needsAttention)
    .map((signal) => ({ name: signal.name, text: detailText(signal, shown) }))
    .filter(({ text }) => text !== '');
  return (
    <section class="signals wrap" aria-label="Signals">
      <ul class="states">
        {signals.map((signal) => (
          <li key={signal.name} data-state={signal.state}>
            <Icon {...(ICONS.get(signal.state) ?? UNKNOWN_ICON)} />
            <b>{signal.name}</b>{' '}
            <span>
              {stateText(signal)}
              {signal.since !== undefined && (
                <>
                  , began <Ago time={signal.since} />
                </>
              )}
            </span>
          </li>
        ))}
      </ul>
      <ul class="sentences">
        {details.map(({ name, text }) => (
          <li key={name} class="seen">
            <b>{name}:</b> {text}
          </li>
        ))}
        {unmeasuredTexts(signals).map((text) => (
          <li key={text}>{text}</li>
        ))}
      </ul>
    </section>
  );
}
