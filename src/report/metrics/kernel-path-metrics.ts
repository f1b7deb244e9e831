/** The metrics of the kernel path, for one fence or for the fences of a ring. They are absent unless `transparent.kernelPath` is set. */
import type { KernelPathState } from '../../control/fence/state.ts';
import { type MetricSpec, one } from './metrics-page.ts';

interface KernelPaths {
  /** One for each fence that has the setting. */
  readonly states: readonly KernelPathState[];
  readonly connections: number;
}

export function kernelPathMetrics<Subject>(of: (subject: Subject) => KernelPaths): readonly MetricSpec<Subject>[] {
  const read = (value: (paths: KernelPaths) => number) => (subject: Subject) => {
    const paths = of(subject);
    return paths.states.length === 0 ? [] : [one(value(paths))];
  };
  return [
    {
      name: 'ringfence_kernel_path_open',
      type: 'gauge',
      help: 'Fences whose kernel path is open, so that they see only a sample of the connections between members.',
      read: read(({ states }) => states.filter(({ whyClosed }) => whyClosed === undefined).length),
    },
    {
      name: 'ringfence_kernel_path_connections_total',
      type: 'counter',
      help: 'Connections in either direction that took the kernel path. The counts of frames and bytes do not include them.',
      read: read(({ connections }) => connections),
    },
  ];
}
