/** The metrics of the hold, for one fence and for the fences of a ring at a gateway. */
import type { Absences } from '../../proxy/contract.ts';
import { type MetricSpec, one, oneEach } from './metrics-page.ts';

export function absenceMetrics<Scrape>(absencesOf: (scrape: Scrape) => readonly Absences[]): MetricSpec<Scrape>[] {
  return [
    {
      name: 'ringfence_away_seconds',
      type: 'gauge',
      help: 'How long within the last hour a fence was down, frozen or short of CPU while the kernel held its ring; absent without the hold.',
      read(scrape) {
        const all = absencesOf(scrape);
        return all.length === 0 ? [] : [one(Math.max(...all.map(({ ms }) => ms)) / 1_000)];
      },
    },
    {
      name: 'ringfence_away_frames',
      type: 'gauge',
      help: 'Datagrams and connections that the kernel passed unread or dropped in that time; absent without the hold.',
      read(scrape) {
        const all = absencesOf(scrape);
        const sum = (key: 'passed' | 'dropped') => all.reduce((total, absences) => total + absences[key], 0);
        return all.length === 0 ? [] : oneEach('outcome', { passed: sum('passed'), dropped: sum('dropped') });
      },
    },
  ];
}
