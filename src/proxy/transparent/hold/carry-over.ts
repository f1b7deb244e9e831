/**
 * Copies the kernel fallback's members and flags from the installed rules to those that replace them, as in an upgrade.
 * Without them, the new rules would drop the ring's gossip until a fence has started, and that fence may fail to start.
 */
import { announcesTag } from './mark-rules.ts';
import { FACTS } from './messages.ts';
import { FAMILIES } from './rule-parts.ts';

/** Without `greeted`, the fence resends everything. `observing` follows from the stage at which the fence starts. */
const FLAGS = FACTS.filter((fact) => fact !== 'greeted' && fact !== 'observing');
const ADDRESS_SETS = ['members', 'marking', 'restoring'].flatMap((name) => FAMILIES.map(({ v }) => `${name}${v}`));

/**
 * Returns the nftables commands that fill the new sets. `ruleset` is the output of `nft list ruleset`. Nothing is
 * copied from the rules of another ring, because changing the cluster label is how two rings are separated. Rules
 * without DSCP marks have no tag that would identify their ring.
 */
export function carryOver(table: string, port: number, ringTag: number, ruleset: string): readonly string[] {
  if (!announcesTag(ruleset, port, ringTag)) return [];
  return [...FLAGS, ...ADDRESS_SETS].flatMap((name) => {
    const keys = keysOf(`${name}_${port}`, ruleset);
    return keys.length === 0 ? [] : `add element ${table} ${name}_${port} { ${keys.join(', ')} }`;
  });
}

/** nft lists each element as its key, followed by its timeout and the time that is left. */
function keysOf(set: string, ruleset: string): readonly string[] {
  const [, elements = ''] = new RegExp(`set ${set} \\{[^{}]*elements = \\{([^}]*)\\}`).exec(ruleset) ?? [];
  return elements.match(/(?<=(?:^|,)\s*)[^\s,]+/g) ?? [];
}
