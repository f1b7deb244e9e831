/** Measures the page's figures in docs/design/evidence.md: one listen fence that knows 1,000 members, and an outsider that knocks all the time. Linux only. */
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Browser, Page } from 'playwright-core';
import { DESKTOP, launch } from '../test/report/page/browser.ts';
import { membersOf, runFences } from '../test/report/page/fences.ts';

const LOADS = 5;
const UPDATES = 6;
const PAGES = 10;
const KNOCK_MS = 500;
const WATCH_MS = 30_000;
/** The unit of CPU time in /proc. */
const TICK_MS = 10;

const print = (what: string, figure: string) => process.stdout.write(`| ${what} | ${figure} |\n`);
const median = (values: readonly number[]) => `${values.toSorted((a, b) => a - b)[values.length >> 1]?.toFixed(0)} ms`;

/** Notes the frame after the one in which the ring first stands in the page. */
const NOTE_DRAWN = `window.drawn = new Promise(function look(resolve) {
  requestAnimationFrame(document.querySelector('.drawing') ? () => setTimeout(() => resolve(performance.now())) : () => look(resolve));
})`;
const FIRST_PAINT = `new Promise((resolve) => new PerformanceObserver((list) => {
  for (const { startTime } of list.getEntriesByName('first-contentful-paint')) resolve(startTime);
}).observe({ type: 'paint', buffered: true }))`;

async function open(browser: Browser, url: string): Promise<Page> {
  const page = await browser.newPage({ viewport: DESKTOP });
  await page.addInitScript(NOTE_DRAWN);
  await page.goto(url);
  await page.evaluate('drawn');
  return page;
}

async function measureLoads(browser: Browser, url: string): Promise<void> {
  const [painted, drawn]: [number[], number[]] = [[], []];
  for (let i = 0; i < LOADS; i++) {
    const page = await open(browser, url);
    painted.push(await page.evaluate(FIRST_PAINT));
    drawn.push(await page.evaluate('drawn'));
    await page.close();
  }
  print('first paint', median(painted));
  print('all members drawn', median(drawn));
}

/** The CPU time of the browser's main thread from one update to the next: script, layout and paint. */
async function measureUpdates(page: Page, what: string): Promise<void> {
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  const totals: number[] = [];
  for (let i = 0; i <= UPDATES; i++) {
    await page.evaluate(`new Promise((resolve) => new MutationObserver(() => setTimeout(resolve, 300))
      .observe(document.querySelector('.outside'), { subtree: true, characterData: true }))`);
    const { metrics } = await session.send('Performance.getMetrics');
    totals.push(1_000 * (metrics.find(({ name }) => name === 'TaskDuration')?.value ?? Number.NaN));
  }
  print(what, median(totals.slice(1).map((total, i) => total - (totals[i] ?? 0))));
}

async function measureFence(pid: number, what: string): Promise<void> {
  const cpuMs = () => {
    const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(13);
    return (Number(user) + Number(system)) * TICK_MS;
  };
  const beforeMs = cpuMs();
  await sleep(WATCH_MS);
  const kib = Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
  print(what, `${(kib / 1_024).toFixed(0)} MiB, ${((100 * (cpuMs() - beforeMs)) / WATCH_MS).toFixed(1)}% of a core`);
}

const endings: (() => unknown)[] = [];
try {
  const bytes = readdirSync('dist/page').reduce((sum, name) => sum + statSync(`dist/page/${name}`).size, 0);
  print('size, compressed', `${(bytes / 1_000).toFixed(1)} KB`);
  const { url, pid, tell } = await runFences(
    { teardown: (end) => endings.push(end) },
    { prod: { admit: { cidrs: ['127.62.0.0/16'] } } },
  );
  await tell('prod', membersOf('ingester', 62, 1_000));
  const knocking = setInterval(() => void tell('prod', membersOf('dev', 63, 3), 'dev'), KNOCK_MS);
  endings.push(() => clearInterval(knocking));
  await measureFence(pid, 'the fence without a page');
  const browser = await launch();
  endings.push(() => browser.close());
  await measureLoads(browser, url);
  const page = await open(browser, url);
  await measureUpdates(page, 'an update');
  await page.getByText('Show all').first().click();
  await measureUpdates(page, 'an update with all rows shown');
  for (let i = 1; i < PAGES; i++) await open(browser, url);
  await measureFence(pid, `the fence with ${PAGES} pages open`);
} finally {
  for (const end of endings.reverse()) await end();
}
