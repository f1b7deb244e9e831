// Bundles the command line, the kubectl plugin, the engine's thread and the page into dist/. koffi stays outside: it carries a native binary.
import './node-version.cjs';
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { chmod, mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';

const root = fileURLToPath(new URL('..', import.meta.url));
const commit = findCommit();
await rm(`${root}dist`, { recursive: true, force: true });
const { metafile } = await build({
  absWorkingDir: root,
  entryPoints: {
    cli: 'src/commands/cli/main.ts',
    plugin: 'src/commands/plugin/main.ts',
    'engine-worker': 'src/proxy/transparent/thread/worker.ts',
    'self-signed': 'src/modes/webhook/self-signed.ts',
  },
  outdir: 'dist',
  bundle: true,
  format: 'cjs',
  platform: 'node',
  target: 'node26',
  external: ['koffi'],
  plugins: [{ name: 'self-signed', setup: loadSelfSignedSeparately }],
  // An import() of koffi would load the loader of ECMAScript modules into both threads.
  supported: { 'dynamic-import': false },
  // Names stay: they stand in what a crash logs.
  minifyWhitespace: true,
  minifySyntax: true,
  legalComments: 'none',
  // One byte a character in memory.
  charset: 'ascii',
  define: { 'import.meta.url': '__importMetaUrl', BUILT_FROM: JSON.stringify(commit) },
  banner: { js: "const __importMetaUrl=require('node:url').pathToFileURL(__filename).href;" },
  metafile: true,
  logLevel: 'warning',
});
for (const name of ['cli.js', 'engine-worker.js']) {
  const text = await readFile(`${root}dist/${name}`);
  if (text.some((byte) => byte > 127))
    throw new Error(`${name} has letters beyond ASCII, so node keeps it at two bytes a character`);
}
// The package is ECMAScript modules, these are not.
await writeFile(`${root}dist/package.json`, '{ "type": "commonjs" }\n');
await describePackages([metafile, await buildPage()]);
// The launcher is a file of its own, because an old Node.js cannot even parse the bundle. Its first line has no flags: BusyBox's env has no -S.
const check = await readFile(`${root}scripts/node-version.cjs`, 'utf8');
for (const [launcher, bundle] of Object.entries({ 'ringfence.js': 'cli.js', 'kubectl-ringfence.js': 'plugin.js' })) {
  await writeFile(`${root}dist/${launcher}`, `#!/usr/bin/env node\n${check}require('./${bundle}');\n`);
  await chmod(`${root}dist/${launcher}`, 0o755);
}

/** Only the webhook needs the X.509 library. In cli.js, every fence would parse it and keep its text in memory. */
function loadSelfSignedSeparately({ onResolve }) {
  onResolve({ filter: /^\.\/self-signed\.ts$/ }, () => ({ path: './self-signed.js', external: true }));
}

/** Writes the page's files compressed, as src/report/admin/page.ts sends them. Gives esbuild's record of what went into them. */
async function buildPage() {
  const { outputFiles, metafile } = await build({
    absWorkingDir: root,
    entryPoints: [
      { in: 'src/report/page/index.html', out: 'index' },
      { in: 'src/report/page/main.tsx', out: 'page' },
      { in: 'src/report/page/styles/page.css', out: 'page' },
    ],
    loader: { '.html': 'copy' },
    outdir: 'dist/page',
    write: false,
    bundle: true,
    minify: true,
    // The first ones with light-dark().
    target: ['chrome123', 'firefox120', 'safari17.5'],
    metafile: true,
    logLevel: 'warning',
  });
  await mkdir(`${root}dist/page`);
  for (const { path, contents } of outputFiles) await writeFile(`${path}.gz`, gzipSync(contents, { level: 9 }));
  return metafile;
}

/**
 * Bundled packages are not installed beside the bundle, so their licenses must come with it. Scanners know a package by its package.json in a
 * node_modules folder, so each gets a short one below dist/bundled. A release makes its SBOM of those too.
 */
async function describePackages(metafiles) {
  const inputs = metafiles.flatMap(({ outputs }) => Object.values(outputs).flatMap((one) => Object.keys(one.inputs)));
  const folders = new Set(inputs.flatMap((file) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? []));
  const texts = [];
  for (const folder of [...folders].sort()) {
    const read = (file) => readFile(`${root}${folder}/${file}`, 'utf8');
    const { name, version, license } = JSON.parse(await read('package.json'));
    // Where node_modules is a link, the path begins outside of the checkout.
    const target = `${root}dist/bundled/${folder.slice(folder.indexOf('node_modules/'))}`;
    await mkdir(target, { recursive: true });
    await writeFile(`${target}/package.json`, `${JSON.stringify({ name, version, license })}\n`);
    const files = (await readdir(`${root}${folder}`)).filter((file) => /^(licen[cs]e|notice)/i.test(file)).sort();
    texts.push(`=== ${name} ${version} (${license})`, ...(await Promise.all(files.map(read))));
  }
  await writeFile(`${root}dist/LICENSES.txt`, texts.join('\n\n'));
}

/** The commit for `ringfence version`: RINGFENCE_COMMIT, or what git says of this folder. A repository further up is another project's. */
function findCommit() {
  const given = process.env.RINGFENCE_COMMIT;
  if (given) {
    if (/^[0-9a-f]{7,64}(-dirty)?$/.test(given)) return given;
    console.error(`ringfence: RINGFENCE_COMMIT must be the hash of a commit, and is ${JSON.stringify(given)}`);
    process.exit(1);
  }
  if (!existsSync(`${root}.git`)) return 'unknown';
  const git = (...args) => spawnSync('git', ['--no-optional-locks', ...args], { cwd: root, encoding: 'utf8' });
  const head = git('rev-parse', 'HEAD');
  // While npm packs, the links in deploy/ are copies (deploy-links.mjs).
  const changes = git('status', '--porcelain', '--untracked-files=normal', '--', ':(exclude,glob)deploy/*.*');
  if (head.status !== 0 || changes.status !== 0) return 'unknown';
  return `${head.stdout.trim()}${changes.stdout === '' ? '' : '-dirty'}`;
}
