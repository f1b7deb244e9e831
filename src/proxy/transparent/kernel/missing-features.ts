/**
 * Identifies missing kernel features from the errors of nft and ip. The kernel itself only reports "No such file or
 * directory".
 */

const UNSUPPORTED = /No such file or directory|not supported/i;

/** Named counters need this module. From Linux 6.2, it no longer exists, because it is part of nf_tables. */
const OBJREF = 'nft_objref';

/** The keywords in the rules (rules.ts) that need a kernel module, each with its module. */
const MODULES: readonly (readonly [RegExp, string])[] = [
  [/\bfib /, 'nft_fib_inet'],
  [/\btproxy /, 'nft_tproxy'],
  [/\bsocket /, 'nft_socket'],
  [/\bct |\bnotrack\b/, 'nft_ct'],
  [/\bnumgen /, 'nft_numgen'],
  [/\breject /, 'nft_reject_inet'],
  [/\bcounter name /, OBJREF],
];

const OTHERWISE = 'use another kernel or node image, or switch to listen mode, which needs no nftables rules';

/**
 * Returns one sentence that names the missing kernel module and the fix. Returns undefined if `stderr` does not point
 * to a missing module. `input` is the text that was passed to nft.
 */
export function missingForNft(stderr: string, input: string): string | undefined {
  const lines = input.split('\n');
  const refused = [...stderr.matchAll(/^\S+?:(\d+):[\d-]+: Error: (.*)/gm)]
    .filter(([, , why = '']) => UNSUPPORTED.test(why))
    .map(([, line]) => lines[Number(line) - 1]?.trim() ?? '');
  // If the table cannot be created, every rule fails, whichever modules it needs.
  const hasNoTables =
    refused[0]?.startsWith('table ') ??
    /(Netlink socket|cache initialization failed): (Invalid|.*not supported)/.test(stderr);
  if (hasNoTables) return lacks(['nf_tables'], ['CONFIG_NF_TABLES', 'CONFIG_NF_TABLES_INET']);
  const modules = modulesToBlame(refused);
  if (modules.length > 0) return lacks(modules);
  if (!/Could not process rule/.test(stderr) || !UNSUPPORTED.test(stderr)) return undefined;
  const all = modulesFor(input).filter((name) => name !== OBJREF);
  return `the kernel lacks an nftables feature, and nft does not report which: run \`modprobe -a ${all.join(' ')}\` on the host. Before Linux 6.2, load ${OBJREF} too. If that fails, ${OTHERWISE}`;
}

function modulesFor(rules: string): readonly string[] {
  return MODULES.filter(([word]) => word.test(rules)).map(([, name]) => name);
}

/**
 * Returns the kernel modules to report as missing. If a failed rule needs only one module, that module is certainly
 * missing. If a failed rule needs several modules, all of them are reported, unless one of them is already known to be
 * missing.
 */
function modulesToBlame(refusedRules: readonly string[]): readonly string[] {
  const needs = refusedRules.map(modulesFor);
  const certain = needs.filter((modules) => modules.length === 1).flat();
  const unexplained = needs.filter((modules) => !modules.some((name) => certain.includes(name))).flat();
  return MODULES.map(([, name]) => name).filter((name) => certain.includes(name) || unexplained.includes(name));
}

function lacks(modules: readonly string[], options = modules.map((name) => `CONFIG_${name.toUpperCase()}`)): string {
  const what = `the kernel lacks the module${modules.length === 1 ? '' : 's'} ${modules.join(', ')}`;
  return `${what}: run \`modprobe -a ${modules.join(' ')}\` on the host. If the kernel was built without ${options.join(', ')}, ${OTHERWISE}`;
}

/** Like `missingForNft`, for the error output of `ip`. */
export function missingForIp(stderr: string): string | undefined {
  if (!/not supported/.test(stderr)) return undefined;
  return `the kernel lacks policy routing (CONFIG_IP_MULTIPLE_TABLES, CONFIG_IPV6_MULTIPLE_TABLES): ${OTHERWISE}`;
}
