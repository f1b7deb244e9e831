/** Rounds in which the proxies take turns, so that whatever else the machine does affects them alike. */
import { RELEASED } from '../test/lab/dist.ts';
import { figure, median, NO_FIGURE, ratio, withSpread } from './section.ts';
import type { ProxyName } from './stand.ts';

/** The figure of each proxy in one round. */
export type Round<Name extends string = ProxyName> = Partial<Record<Name, number>>;

/** Each round begins with another arm, so that none always follows the same one. */
export async function inRounds<Arm extends { readonly proxy: string }>(
  arms: readonly Arm[],
  count: number,
  sample: (arm: Arm) => Promise<number>,
): Promise<readonly Round<Arm['proxy']>[]> {
  const rounds: Round<Arm['proxy']>[] = [];
  for (let i = 0; i < count; i++) {
    const first = i % arms.length;
    const round: Round<Arm['proxy']> = {};
    for (const arm of [...arms.slice(first), ...arms.slice(0, first)]) {
      round[arm.proxy as Arm['proxy']] = await sample(arm);
    }
    rounds.push(round);
  }
  return rounds;
}

export function valuesOf<Name extends string>(rounds: readonly Round<Name>[], name: Name): readonly number[] {
  return rounds.flatMap((round) => round[name] ?? []);
}

/** The ratio `dividend ÷ divisor` in each round. */
export function ratiosOf(rounds: readonly Round[], dividend: ProxyName, divisor: ProxyName): readonly number[] {
  return rounds.map((round) => (round[dividend] ?? Number.NaN) / (round[divisor] ?? Number.NaN));
}

/** The columns that follow the proxies' own in `comparedCells`. */
export const RATIO_COLUMNS = ['fence ÷ nginx', `fence ÷ ${RELEASED}`] as const;

/** The median of each of `proxies`, and then RATIO_COLUMNS. A ratio is the median of the rounds' ratios, with its range. */
export function comparedCells(rounds: readonly Round[], proxies: readonly ProxyName[]): readonly string[] {
  const medians = proxies.map((proxy) => {
    const values = valuesOf(rounds, proxy);
    return values.length === 0 ? NO_FIGURE : figure(median(values));
  });
  const cellAgainst = (other: ProxyName) => withSpread(ratiosOf(rounds, 'fence', other), ratio);
  return [...medians, cellAgainst('nginx'), cellAgainst('released')];
}
