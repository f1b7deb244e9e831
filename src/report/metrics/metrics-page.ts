/** Renders metrics in the Prometheus text format. This is the only file that imports prom-client. */

import { type Metric, Registry } from 'prom-client';
import type { LastReload } from '../../inputs/config/reload.ts';

export interface MetricsPage {
  readonly contentType: string;
  render(): Promise<string>;
}

export type Labels = Readonly<Record<string, string>>;

export interface MetricValue {
  readonly labels: Labels;
  readonly value: number;
  /** The name of this series. Set for the parts of a histogram, whose names differ from the metric's. */
  readonly metricName?: string;
}

export interface MetricHead {
  readonly name: string;
  readonly type: 'counter' | 'gauge' | 'histogram';
  readonly help: string;
}

/** A metric, with a function that reads its series during a scrape. */
export interface MetricSpec<Scrape> extends MetricHead {
  read(scrape: Scrape): readonly MetricValue[];
}

export interface MetricFamily extends MetricHead {
  readonly values: readonly MetricValue[];
}

export const CONTENT_TYPE: string = Registry.PROMETHEUS_CONTENT_TYPE;

export function readAll<Scrape>(metrics: readonly MetricSpec<Scrape>[], scrape: Scrape): MetricFamily[] {
  return metrics.map((metric) => ({ ...metric, values: metric.read(scrape) }));
}

export function renderMetrics(families: readonly MetricFamily[]): Promise<string> {
  const registry = new Registry();
  // The values already live in shared counters, so only prom-client's text format is used. The registry needs only a
  // metric's name and get().
  for (const family of families)
    registry.registerMetric({ name: family.name, get: async () => family } as unknown as Metric);
  return registry.metrics();
}

/** The metrics of every process: the last reload, the build, and CPU and memory use under their standard names. */
export function processMetrics(version: string, lastReload?: LastReload): MetricFamily[] {
  const { user, system } = process.cpuUsage();
  return [
    ...(lastReload === undefined ? [] : readAll(RELOAD_METRICS, lastReload)),
    {
      name: 'ringfence_build_info',
      type: 'gauge',
      help: 'The version; always 1.',
      values: [one(1, { version, node: process.versions.node })],
    },
    {
      name: 'process_cpu_seconds_total',
      type: 'counter',
      help: 'CPU time of all threads.',
      values: [one((user + system) / 1e6)],
    },
    {
      name: 'process_resident_memory_bytes',
      type: 'gauge',
      help: 'Resident memory.',
      values: [one(process.memoryUsage.rss())],
    },
  ];
}

const RELOAD_METRICS: readonly MetricSpec<LastReload>[] = [
  {
    name: 'ringfence_config_last_reload_successful',
    type: 'gauge',
    help: '1 if the last reload of the configuration file succeeded.',
    read: ({ successful }) => maybeOne(successful),
  },
  {
    name: 'ringfence_config_last_reload_success_timestamp_seconds',
    type: 'gauge',
    help: 'When a configuration was last applied, including at startup, in seconds since the epoch.',
    read: ({ successMs }) => [one(successMs / 1000)],
  },
];

export function labelled(labels: Labels, values: readonly MetricValue[]): MetricValue[] {
  return values.map((value) => ({ ...value, labels: { ...labels, ...value.labels } }));
}

export function one(value: number, labels: Labels = {}): MetricValue {
  return { labels, value };
}

/** Returns no series for an unknown value, so that it is not mistaken for zero. */
export function maybeOne(value: number | boolean | undefined): MetricValue[] {
  return value === undefined ? [] : [one(Number(value))];
}

export function least(values: readonly number[]): MetricValue[] {
  return values.length === 0 ? [] : [one(Math.min(...values))];
}

export function most(values: readonly number[]): MetricValue[] {
  return values.length === 0 ? [] : [one(Math.max(...values))];
}

/** Returns one series for each key of `counts`. The key becomes the value of the Prometheus label called `name`. */
export function oneEach(name: string, counts: object | undefined): MetricValue[] {
  return Object.entries(counts ?? {}).map(([key, value]) => one(value as number, { [name]: key }));
}

/**
 * Returns one series for each of `keys`, with the number of times that the key occurs in `found`. The key becomes the
 * value of the Prometheus label called `name`.
 */
export function countEach<Key extends string>(
  name: string,
  keys: readonly Key[],
  found: readonly (Key | undefined)[],
): MetricValue[] {
  return keys.map((key) => one(found.filter((one) => one === key).length, { [name]: key }));
}

/** Builds the series of a histogram. `counts` are not cumulative, and have one more entry than `bounds`. */
export function histogram(
  name: string,
  labels: Labels,
  bounds: readonly number[],
  counts: readonly number[],
  sum: number,
): MetricValue[] {
  let total = 0;
  const buckets: MetricValue[] = counts.map((count, i) => {
    total += count;
    return { labels: { ...labels, le: String(bounds[i] ?? '+Inf') }, value: total, metricName: `${name}_bucket` };
  });
  return [
    ...buckets,
    { labels, value: sum, metricName: `${name}_sum` },
    { labels, value: total, metricName: `${name}_count` },
  ];
}
