/** A real Prometheus scrapes the quick start, runs the rules, and answers every query of the dashboard. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import t, { type Test } from 'tap';
import { eventually, freePort, start } from '../commands/cli/fence-process.ts';
import { requireTools } from '../lab/tools.ts';
import { matches, startingWith } from '../matches.ts';
import { DASHBOARD, interpolate, panelOf } from './dashboard.ts';

const skip = requireTools(['prometheus']);

interface Series {
  readonly metric: Readonly<Record<string, string>>;
  readonly value: readonly [number, string];
}

/** Asks a path of Prometheus' API for its data. */
type Api = <Data>(path: string, parameters?: Record<string, string>) => Promise<Data>;

/** Prometheus scrapes the demo twice: plainly, and as a pod of the cluster eu. */
async function scrapeDemo(t: Test): Promise<Api> {
  const [adminPort, port] = [await freePort(), await freePort()];
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-prometheus-'));
  const targets = [`127.0.0.1:${adminPort}`];
  const config = {
    global: { scrape_interval: '2s', evaluation_interval: '2s' },
    rule_files: [resolve('deploy/alerts.yaml')],
    scrape_configs: [
      { job_name: 'ringfence', static_configs: [{ targets }] },
      { job_name: 'pods', static_configs: [{ targets, labels: { cluster: 'eu', namespace: 'traces', pod: 'demo' } }] },
    ],
  };
  writeFileSync(join(folder, 'config.json'), JSON.stringify(config));
  const demo = start(['demo', '--net', '127.0.94', '--port', String(adminPort)]);
  const flags = ['--config.file=config.json', '--storage.tsdb.path=data', `--web.listen-address=127.0.0.1:${port}`];
  const prometheus = spawn('prometheus', [...flags, '--log.level=error'], {
    cwd: folder,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  const ended = Promise.all([demo.finished, once(prometheus, 'close')]);
  t.teardown(async () => {
    demo.child.kill();
    prometheus.kill();
    await ended;
    rmSync(folder, { recursive: true, force: true });
  });
  return async (path, parameters) => {
    const answer = await fetch(`http://127.0.0.1:${port}/api/v1/${path}?${new URLSearchParams(parameters)}`);
    if (!answer.ok) throw new Error(await answer.text());
    return JSON.parse(await answer.text()).data;
  };
}

t.test('the quick start in Prometheus', { skip }, async (t) => {
  const api = await scrapeDemo(t);
  const everything = { ring: '(tempo-blue|tempo-green)', __interval: '2m', __rate_interval: '1m' };
  /** Waits until the query returns series, all with a value that `fits`. */
  const seriesOf = (expr: string, chosen = {}, fits: (value: number) => boolean = Number.isFinite) => {
    const query = interpolate(expr, { ...everything, ...chosen });
    return eventually(query, async () => {
      const { result } = await api<{ result: Series[] }>('query', { query });
      return result.length > 0 && result.every(({ value }) => fits(Number(value[1]))) && result;
    });
  };

  t.test('every query returns data, with the labels of its legend', async (t) => {
    for (const { title, targets = [] } of DASHBOARD.panels) {
      for (const { expr, legendFormat } of targets) {
        await seriesOf(expr, { cluster: '' });
        const [first] = await seriesOf(expr, { cluster: 'eu' });
        const legend = legendFormat.match(/(?<=\{\{)\w+/g) ?? [];
        t.strictSame(Object.keys(first?.metric ?? {}).sort(), [...legend].sort(), `${title} ${legendFormat}`);
      }
    }
  });

  t.test('the top row tells the story', async (t) => {
    for (const [title, text] of [
      ['Is my ring healthy?', 'Yes'],
      ['Is it safe to advance?', 'Done: at enforce'],
    ] as const) {
      const { expr, texts } = panelOf(title);
      await t.resolves(
        seriesOf(expr, {}, (value) => texts[value] === text),
        `${title} ${text}`,
      );
    }
    const blue = { ring: 'tempo-blue' };
    await seriesOf(panelOf('Foreign traffic in the last hour').expr, blue, (value) => value > 0);
    matches(
      t,
      await seriesOf(panelOf('Which clusters send foreign traffic?').expr, blue),
      startingWith([{ metric: { ...blue, label: 'tempo-green' } }]),
    );
  });

  t.test('the variables offer what was scraped', async (t) => {
    const offers = (name: string, chosen = {}) => {
      const { query = '' } = DASHBOARD.templating.list.find((variable) => variable.name === name) ?? {};
      const [, selector = '', label] = /^label_values\((.*), (\w+)\)$/.exec(interpolate(query, chosen)) ?? [];
      return api(`label/${label}/values`, { 'match[]': selector });
    };
    t.strictSame(await offers('cluster'), ['eu']);
    t.strictSame(await offers('namespace'), ['traces']);
    t.strictSame(await offers('ring', { cluster: '' }), ['tempo-blue', 'tempo-green']);
    t.strictSame(await offers('ring', { namespace: 'logs' }), []);
  });

  t.test('the knocks begin an alert that names the ring', async (t) => {
    for (const ring of ['tempo-blue', 'tempo-blue in eu']) {
      const summary = `A foreign sender keeps sending gossip to ring ${ring}.`;
      await t.resolves(
        eventually(summary, async () => JSON.stringify(await api('alerts')).includes(summary)),
        summary,
      );
    }
  });
});
