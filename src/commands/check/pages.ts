/** Reads what members say about themselves over HTTP. Every function returns undefined for a text that is not the page it expects. No I/O. */
import { parse } from 'yaml';
import { fieldsOf, listOf, readAddress, textOf } from '../../inputs/kubernetes/pod.ts';

/** A member that another member holds to be alive. */
export interface ListedMember {
  readonly name: string;
  readonly address: string;
  readonly port: number;
}

/** `off`: the app runs without memberlist. */
export type MemberList = readonly ListedMember[] | 'off';

export interface LabelSettings {
  /** Empty where the app sets none. */
  readonly label: string;
  readonly isVerified: boolean;
}

/** The characters of a configuration's `memberlist` section that are parsed. It has some 2,000. */
const SECTION_MAX_CHARS = 65_536;

/** dskit's `/memberlist`, asked for JSON. */
export function readDskitMembers(text: string): MemberList | undefined {
  if (/^This \w+( \w+)? doesn't use memberlist/.test(text)) return 'off';
  return readList(fieldsOf(parseJson(text))['SortedMembers'], ({ Name, Addr, Port }) => [Name, Addr, Port]);
}

/** Alertmanager's `/api/v2/status`. */
export function readAlertmanagerMembers(text: string): MemberList | undefined {
  const { status, peers } = fieldsOf(fieldsOf(parseJson(text))['cluster']);
  if (status === 'disabled') return 'off';
  return readList(peers, ({ name, address }) => {
    const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(textOf(address)) ?? [];
    return [name, host, Number(port)];
  });
}

/** The configuration of a dskit app, whole or only where it differs from the defaults. Nothing but its `memberlist` section is looked at. */
export function readDskitLabel(text: string): LabelSettings | undefined {
  const start = text.search(/^memberlist:$/m);
  if (start < 0) return undefined;
  const [section = ''] = text.slice(start, start + SECTION_MAX_CHARS).split(/\n(?=\S)/, 1);
  try {
    // Every scalar stays a text, so that a label such as 007 keeps its spelling.
    const { memberlist } = fieldsOf(parse(section, { schema: 'failsafe', logLevel: 'error' }));
    if (typeof memberlist !== 'object') return undefined;
    const { cluster_label: label, cluster_label_verification_disabled: isOff } = fieldsOf(memberlist);
    return { label: textOf(label), isVerified: isOff !== 'true' };
  } catch {
    return undefined;
  }
}

/** An Alertmanager's pod, as the API server has it. The label is a flag, which no page shows. */
export function readAlertmanagerLabel(text: string): LabelSettings | undefined {
  const words = listOf(fieldsOf(fieldsOf(parseJson(text))['spec'])['containers'])
    .map(fieldsOf)
    .flatMap(({ command, args }) => [...listOf(command), ...listOf(args)].map(textOf));
  // Without a flag of its own the pod starts Alertmanager by a script, which may set the label.
  if (!words.some((word) => word.startsWith('--cluster.'))) return undefined;
  const flag = '--cluster.label';
  const at = words.findLastIndex((word) => word === flag || word.startsWith(`${flag}=`));
  const label = words[at] === flag ? (words[at + 1] ?? '') : (words[at]?.slice(flag.length + 1) ?? '');
  return label.includes('$(') ? undefined : { label, isVerified: true };
}

function readList(
  list: unknown,
  partsOf: (fields: Readonly<Record<string, unknown>>) => readonly unknown[],
): readonly ListedMember[] | undefined {
  if (!Array.isArray(list)) return undefined;
  const members = list.flatMap((one) => {
    const [name, host, port] = partsOf(fieldsOf(one));
    const [address] = readAddress(host);
    return typeof name === 'string' && address !== undefined && typeof port === 'number' ? { name, address, port } : [];
  });
  // A member that was left out could be the foreign one.
  return members.length === list.length ? members : undefined;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
