/** The documents say what the code does: reasons, metrics, settings and figures are those of today, examples load, links lead somewhere. */

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { parse } from 'yaml';
import { withPlatforms } from '../scripts/platforms-table.ts';
import { withSettings } from '../scripts/settings-table.ts';
import { DROP_REASONS } from '../src/core/policy/counters.ts';
import { REASON_SENTENCES, REJECT_REASONS } from '../src/core/policy/reason.ts';
import { parseConfig } from '../src/inputs/config/load.ts';
import { WEBHOOK_METRICS } from '../src/modes/webhook/metrics.ts';
import { INSPECTION_SKIP_REASONS } from '../src/proxy/inspection/queue.ts';
import { FINDING_CODES } from '../src/report/findings/table.ts';
import { GATEWAY_METRICS } from '../src/report/metrics/gateway-metrics.ts';
import { PLACEMENT_METRICS } from '../src/report/metrics/placement-metrics.ts';
import { METRICS } from '../src/report/metrics/table.ts';
import { VERDICT_METRICS } from '../src/report/metrics/verdict-metrics.ts';
import { containing, matches } from './matches.ts';

const read = (file: string): string => readFileSync(file, 'utf8');
const wordsOf = (page: string): number => read(page).trim().split(/\s+/).length;
const MANUAL: readonly string[] = readdirSync('docs', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.md'))
  .map((name) => `docs/${name}`);
const PAGES: readonly string[] = ['README.md', ...MANUAL];
const OTHERS: readonly string[] = ['ARCHITECTURE.md', 'CONTRIBUTING.md', 'SECURITY.md', 'CHANGELOG.md'];

const metrics = read('docs/reference/metrics.md');
const configuration = read('docs/reference/settings.md');

/** The words in the first column of the table under the heading `title`. */
function wordsUnder(title: string): string[] {
  const section = metrics.slice(metrics.indexOf(`## ${title}\n`)).split('\n## ')[0] ?? '';
  return [...section.matchAll(/^\| `([a-z_]+)` \|/gm)].map(([, word]) => word ?? '');
}

t.test(
  'every reason stands in its table, with the sentence of the code where there is one, and no other word does',
  async (t) => {
    for (const reason of REJECT_REASONS) {
      matches(t, metrics, containing(`| \`${reason}\` | ${REASON_SENTENCES[reason]} |`), reason);
    }
    t.strictSame(wordsUnder('Rejection reasons').sort(), [...REJECT_REASONS].sort());
    t.strictSame(wordsUnder('Undelivered frames').sort(), [...DROP_REASONS].sort());
    t.strictSame(wordsUnder('Uninspected frames').sort(), [...INSPECTION_SKIP_REASONS].sort());
  },
);

t.test('every metric is explained, and no page names one that does not exist', async (t) => {
  const tables = [...METRICS, ...GATEWAY_METRICS, ...PLACEMENT_METRICS, ...VERDICT_METRICS].map(({ name }) => name);
  for (const name of tables) matches(t, metrics, containing(`\`${name}`), name);
  const process = ['config_last_reload_successful', 'config_last_reload_success_timestamp_seconds', 'build_info'];
  const webhook = WEBHOOK_METRICS.map(({ name }) => name);
  for (const name of webhook) matches(t, read('docs/reference/webhook.md'), containing(`\`${name}`), name);
  const known = new Set([...tables, ...webhook, ...process.map((name) => `ringfence_${name}`)]);
  for (const page of PAGES) {
    for (const [name] of read(page).matchAll(/\bringfence_[a-z_]+/g)) t.ok(known.has(name), `${page}: ${name}`);
  }
});

t.test('the platforms are those that `ringfence check` knows: npm run docs', async (t) => {
  const page = read('docs/install/platforms.md');
  t.equal(page, withPlatforms(page));
});

t.test('the settings are those of the schema: npm run docs', async (t) => {
  t.equal(configuration, withSettings(configuration));
  for (const page of PAGES) {
    for (const [, name] of read(page).matchAll(
      /`((?:transparent|app|admit|encryption|tls|memory|limits|admin|log)\.(?!kubernetes)\w+)/g,
    ))
      t.ok(configuration.includes(`| \`${name}\` |`) || configuration.includes(`### \`${name}\``), `${page}: ${name}`);
  }
});

t.test('every configuration in the documents loads', async (t) => {
  for (const page of PAGES) {
    const blocks = [...read(page).matchAll(/```yaml\n((?:fences|gateway):[\s\S]*?)```/g)];
    for (const [, text = ''] of blocks) t.doesNotThrow(() => parseConfig(text, page, {}), page);
  }
});

t.test('the figures in the manual are those of the last benchmark, but for its spread', async (t) => {
  const results = read('bench/RESULTS.md');
  const measured = (row: RegExp): number => Number((row.exec(results)?.[1] ?? '').replaceAll(',', ''));
  const figures = read('README.md') + read('docs/design/evidence.md');
  const said = (row: RegExp): number => Number((row.exec(figures)?.[1] ?? '').replaceAll(',', ''));
  for (const [name, figure, result] of [
    [
      'datagrams',
      /^\| UDP datagrams [^|]*\| ([\d,]+) \|/m,
      /^\| UDP, gossip of 200 B from one peer[^|]*\| ([\d,]+) \|/m,
    ],
    ['connections', /^\| TCP connections [^|]*\| ([\d,]+) \|/m, /^\| TCP, dskit packets[^|]*\| ([\d,]+) \|/m],
    ['dskit', /^\| one fence in a dskit [^|]*\| ([\d.]+)%/m, /^\| a dskit ring of 20, every [^|]*\| ([\d.]+)%/m],
    ['large state', /the slowest ping takes ([\d.]+) ms/, /^\| not encrypted: the slowest [^|]*\| ([\d.]+) \|/m],
    ['flood', /^\| one fence under a flood [^|]*\| ([\d.]+)%/m, /^\| a flood [^|]*\| \**([\d.]+)%/m],
    ['quiet fence', /^\| one fence in a quiet [^|]*\| ([\d.]+)%/m, /^\| a quiet serf ring [^|]*\| \**([\d.]+)%/m],
    ['quiet gateway', /^\| a gateway with 60 [^|]*\| ([\d.]+)%/m, /^\| a gateway of 60 [^|]*\| \**([\d.]+)%/m],
  ] as const) {
    t.ok(
      Math.abs(said(figure) / measured(result) - 1) < 0.15,
      `${name}: ${said(figure)}, measured ${measured(result)}`,
    );
  }
});

/** The anchors of a page: explicit ones, and those that GitHub derives from its headings. */
function anchorsOf(text: string): Set<string> {
  const slugs = [...text.matchAll(/^#+ (.*)$/gm)].map(([, title = '']) =>
    title
      .toLowerCase()
      .replace(/[^\p{L}\p{N}_ -]/gu, '')
      .replaceAll(' ', '-'),
  );
  const numbered = slugs
    .map((slug, i) => [slug, slugs.slice(0, i).filter((other) => other === slug).length] as const)
    .map(([slug, before]) => (before === 0 ? slug : `${slug}-${before}`));
  return new Set([...numbered, ...Array.from(text.matchAll(/<a name="([\w-]+)">/g), ([, name = '']) => name)]);
}

t.test('links between the documents lead to a file and a heading, also in the npm package', async (t) => {
  const packed: readonly string[] = ['README.md', ...JSON.parse(read('package.json')).files];
  const prose = (file: string): string => read(file).replace(/^```[\s\S]*?^```$/gm, '');
  for (const file of [...PAGES, ...OTHERS]) {
    for (const [, path = '', anchor] of prose(file).matchAll(/\]\((?!https?:)([^)#]*)(?:#([^)]+))?\)/g)) {
      const target = path === '' ? file : join(dirname(file), path);
      t.ok(existsSync(target), `${file} -> ${target}`);
      t.ok(
        packed.some((entry) => `${target}/`.startsWith(`${entry}/`)),
        `${file} -> ${target} is packed`,
      );
      if (anchor !== undefined) t.ok(anchorsOf(prose(target)).has(anchor), `${file} -> ${target}#${anchor}`);
    }
  }
});

/** The section that has the anchor of `url`. If that section is only a link ("See ..."), the section that it links to. */
function explanationAt(url: string): string {
  const [page = '', anchor = ''] = url.split('#');
  const sections = read(page).split(/^(?=#+ )/m);
  const section = sections.find((one) => anchorsOf(one).has(anchor)) ?? '';
  const [, onward] = /^#+ \w+\n\nSee \[[^\]]+\]\(([^)]+)\)/.exec(section) ?? [];
  return onward === undefined ? section : explanationAt(join(dirname(page), onward));
}

t.test("every alert's runbook_url leads to its explanation, which has its severity and delay", async (t) => {
  const rules = ['alerts', 'alerts-short'].flatMap((name) => parse(read(`deploy/${name}.yaml`)).groups[0].rules);
  for (const { alert, for: delay, labels, annotations } of rules) {
    if (alert === undefined) continue;
    const ownEntry = `### ${alert}\n\n${labels.severity}, after ${delay},`;
    const findingEntry = `\`${alert}\` \\(${labels.severity}, ${delay}\\)`;
    matches(t, explanationAt(annotations.runbook_url), new RegExp(`${ownEntry}|${findingEntry}`, 'i'), alert);
  }
});

t.test('every finding has an anchor', async (t) => {
  const anchors = anchorsOf(read('docs/oncall/findings.md'));
  t.strictSame(
    FINDING_CODES.filter((code) => !anchors.has(code)),
    [],
  );
});

/** Whether `link`, such as `docs/limits.md#scope`, leads to a page and to an anchor on it. */
function isThere(link: string): boolean {
  const [page = '', anchor] = link.split('#');
  return existsSync(page) && (anchor === undefined || anchorsOf(read(page)).has(anchor));
}

t.test('the links that a released version prints still work', async (t) => {
  const links = read('test/released-links.txt').match(/^docs\/.*/gm) ?? [];
  t.ok(links.length > 0);
  t.strictSame(
    links.filter((link) => !isThere(link)),
    [],
  );
});

t.test('the pages that messages, comments and deployed files name are there', async (t) => {
  const files = ['src', 'deploy', 'config', 'examples', 'scripts', 'bench'].flatMap((folder) =>
    readdirSync(folder, { recursive: true, encoding: 'utf8' }).map((name) => join(folder, name)),
  );
  for (const file of files.filter((name) => /\.(tsx?|yaml|json|md|service|tpl|txt)$/.test(name))) {
    for (const [link] of read(file).matchAll(/\bdocs\/[\w/-]+\.md(?:#[\w-]+)?/g))
      t.ok(isThere(link), `${file} -> ${link}`);
  }
});

t.test('the README links to every page, apart from the design pages', async (t) => {
  const readme = read('README.md');
  t.strictSame(
    MANUAL.filter((page) => !page.startsWith('docs/design/') && !readme.includes(`(${page})`)),
    [],
  );
});

t.test('from the README to the runbook, a Kubernetes user reads at most 4,500 words', async (t) => {
  const path = ['start/concepts', 'start/tutorial', 'install/kubernetes', 'oncall/runbook', 'oncall/merged-rings'];
  const readme = wordsOf('README.md');
  const all = path.reduce((sum, page) => sum + wordsOf(`docs/${page}.md`), readme);
  t.ok(readme <= 800, `the README has ${readme} words`);
  t.ok(all <= 4_500, `the path has ${all} words`);
});

t.test('the manual has at most 40 pages, and 25,000 words outside its three references', async (t) => {
  const references = ['docs/reference/settings.md', 'docs/reference/metrics.md', 'docs/oncall/findings.md'];
  const words = PAGES.filter((page) => !references.includes(page)).reduce((sum, page) => sum + wordsOf(page), 0);
  t.ok(PAGES.length <= 40, `${PAGES.length} pages`);
  t.ok(words <= 25_000, `${words} words`);
});

t.test('commands have what they need to work as printed', async (t) => {
  const instructions = PAGES.filter((page) => /^docs\/(start|install|operate|oncall)\//.test(page));
  for (const page of instructions) {
    const text = read(page);
    const lacksFile =
      /ringfence (check-config|run|intercept)(` after|$)|[Rr]un `ringfence (check-config|run|intercept)`/m;
    t.notOk(lacksFile.test(text), `${page}: the configuration file`);
    t.notOk(/^npm install -g (?!--prefix)/m.test(text), `${page}: sudo or a prefix for a global installation`);
    // After `exec`, the container has the token. The findings page only repeats the fences' messages.
    const needsToken = /(^\s*|`)ringfence stage \w+ [^`\n]*--fleet/m.test(text) && !page.endsWith('/findings.md');
    if (needsToken) matches(t, text, containing('RINGFENCE_TOKEN'), `${page}: the write token`);
  }
});

t.test('a healthy ring has no other name, apart from released values', async (t) => {
  for (const file of [...PAGES, 'deploy/dashboard.json', 'deploy/alerts.yaml', 'test/snapshots/findings.txt']) {
    // Values are capitalised or in backticks. The code of a finding is also a heading.
    const prose = read(file).replace(/`isolated`|^\W*isolated\b.*$|code=~?\\?"[^"]*"/gm, '');
    t.notOk(/\bisolated\b|gossip ok/.test(prose), file);
  }
});
