/** The parts of `npm run ci:long`. Each must end within 40 minutes on two cores: divide one that comes near that. */

export interface LongPart {
  readonly name: string;
  /** An estimate for two cores, once Go has built the members and the programs of the nodes are installed. */
  readonly minutes: number;
  /** How the names of its files begin. */
  readonly prefixes: readonly string[];
}

const OTHER: LongPart = { name: 'other', minutes: 22, prefixes: [] };

/** A file belongs to the first part that fits it. So a new file that no row names runs in `nodes-other` or in `other`. */
export const LONG_PARTS: readonly LongPart[] = [
  { name: 'nodes-defaults', minutes: 19, prefixes: ['nodes-labels', 'nodes-tutorial', 'nodes-readme', 'nodes-days'] },
  { name: 'nodes-unfenced', minutes: 8, prefixes: ['nodes-neighbours', 'nodes-await-gateway'] },
  { name: 'nodes-starts', minutes: 13, prefixes: ['nodes-reboot', 'nodes-late-label'] },
  { name: 'nodes-objects', minutes: 14, prefixes: ['nodes-ring-object', 'nodes-mixed'] },
  { name: 'nodes-away', minutes: 12, prefixes: ['nodes-gone', 'nodes-hold'] },
  { name: 'nodes-reuse', minutes: 5, prefixes: ['nodes-reuse'] },
  { name: 'nodes-pilot', minutes: 22, prefixes: ['nodes-pilot', 'nodes-guide'] },
  { name: 'nodes-locked-down', minutes: 11, prefixes: ['nodes-locked-down'] },
  { name: 'nodes-other', minutes: 20, prefixes: ['nodes-'] },
  { name: 'load', minutes: 8, prefixes: ['flood', 'memberlist', 'starved'] },
  { name: 'adoption', minutes: 20, prefixes: ['adoption-', 'encryption'] },
  { name: 'timers', minutes: 12, prefixes: ['consul-', 'ring-life', 'recycled'] },
  { name: 'frames', minutes: 7, prefixes: ['differential', 'arm64'] },
  { name: 'kernels', minutes: 20, prefixes: ['kernels'] },
  OTHER,
];

/** `file` is a path that begins with `test/long/`. */
export function longPartOf(file: string): LongPart {
  return LONG_PARTS.find(({ prefixes }) => prefixes.some((prefix) => file.startsWith(`test/long/${prefix}`))) ?? OTHER;
}
