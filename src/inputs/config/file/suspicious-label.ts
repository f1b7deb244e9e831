/**
 * Detects cluster labels that a template, a variable or an editor has probably corrupted, and builds a warning.
 * Ringfence neither corrects nor rejects such a label. The ring's other members run with the same corrupted label, so a
 * fence with a corrected label would split the ring.
 */
import { LABEL_MAX_BYTES } from '../../../core/protocol/limits.ts';
import { show } from '../issues.ts';
import { type Env, lookUp } from './variables.ts';

/**
 * Whether the cluster label comes from a fence's or a gateway's configuration. Only a gateway's `cluster` setting may
 * contain the names of pod labels in braces.
 */
type Owner = 'fence' | 'gateway';

export interface Suspicion {
  readonly causes: readonly string[];
  /** The label that was probably intended, with `<NAME>` in place of any unknown part. */
  readonly meant: string;
  /** The steps that the user must take to get the intended label. */
  readonly steps: readonly string[];
}

/** Only this many characters of a configured label are examined. */
const WRITTEN_MAX_CHARACTERS = 1_024;
const NESTING_MAX = 8;

const VARIABLE = /\$\{(\w+)(?::-([^}]*))?\}/g;
const NESTED_VARIABLE = /\$\{(\w+):-([^{}]*(?:\$\{[^{}]*\}[^{}]*)+)\}/g;
/** The variable syntax of shells, Kubernetes, PowerShell and cmd.exe, and Compose's `$$` escape. */
const OTHER_VARIABLE = /\$\$\{\w+\}|\$(?:env:)?[a-z_]\w*|\$\(\w+\)|%[a-z_]\w+%/gi;
/** The placeholder syntax of Helm, Jinja, ERB, sed scripts and manuals. */
const PLACEHOLDER = /\{\{.*?\}\}|\[\[.*?\]\]|<%.*?%>|<(?!nil>)[\w.-]+>|__[A-Z][A-Z_]*__|@[A-Z_]+@/g;
const POD_LABEL = /(?<!\$)\{[\w./-]+\}/g;
const OWN_NAMESPACE = /\$\{(?:POD_)?NAMESPACE(?::-[^}]*)?\}/g;
const EMPTY_PART = /^(?=[-._:/])|(?<=[-._:/])(?<!\.local\.)$|(?<=[-._])(?=\.)|(?<=\.)(?=-)/g;
const MISSING = '<MISSING>';

/** Text that does not belong in a label: its pattern, its description, and its replacement. */
const STRAY: readonly (readonly [RegExp, string, string])[] = [
  [
    /%!\w\([^)]*\)|<no value>|<nil>|(?<![^.])(?:null|undefined)(?![^.])/g,
    "a template's placeholder for a missing value",
    MISSING,
  ],
  [/[\r\n]+|(?:\\[rn])+$/g, 'a line break', ''],
  [/ [a-z]+[:=]\S.*/gi, 'the next line of the file appended to it', ''],
  [/\s+#.*/g, 'a comment', ''],
  [/\\?["`\u201c\u201d\u201e\u00ab\u00bb]|(?<!\w)['\u2018\u2019]|['\u2018\u2019](?!\w)/g, 'quotes', ''],
  [/^\s+|\s+$|\s+(?=\.)|(?<=\.)\s+/g, 'a stray space', ''],
  [/[\p{Cc}\p{Cf}]/gu, 'an invisible character', ''],
  [/(?! )\p{Zs}/gu, 'a non-breaking space', ' '],
  [/[\u2010-\u2015\u2212]/g, 'a typographic dash', '-'],
  [/[,;]$/g, 'a trailing separator', ''],
  [/\ufffd+/g, 'bytes that are not UTF-8', MISSING],
];

/**
 * Maps environment variables to the placeholders that a gateway should use instead. A placeholder takes its value from
 * each pod, whereas a variable takes it from the gateway's own environment.
 */
const OF_POD: Env = { NAMESPACE: '{namespace}', POD_NAMESPACE: '{namespace}', RELEASE: '{app.kubernetes.io/instance}' };

interface Inquiry {
  readonly env: Env;
  readonly owner: Owner;
  readonly causes: Set<string>;
  readonly steps: Set<string>;
}

/** Returns undefined if the label looks correct. `written` is the label before variable expansion. */
export function suspectLabel(written: string, env: Env, owner: Owner): Suspicion | undefined {
  const inquiry: Inquiry = { env, owner, causes: new Set(), steps: new Set() };
  const { causes, steps } = inquiry;
  const spelling = repair(unnest(written.slice(0, WRITTEN_MAX_CHARACTERS), inquiry), 'it', inquiry);
  if (causes.size > 0) steps.add(`set cluster: ${quote(spelling)}`);
  const filled = spelling.replace(VARIABLE, (_, name: string, fallback?: string) =>
    meantValue(name, fallback, inquiry),
  );
  const meant = filled === '' ? MISSING : filled.replace(EMPTY_PART, MISSING);
  if (meant !== filled) causes.add('part of it is empty, perhaps because a variable is empty');
  if (written.includes('\ufffd')) steps.add('save the file as UTF-8');
  if (meant.includes(MISSING)) steps.add('fill in the missing part');
  return causes.size === 0 ? undefined : { causes: [...causes], meant, steps: [...steps] };
}

/** Formats the warning in printable ASCII, for the log, `check-config` and the status. */
export function suspicionText(label: string, { causes, meant, steps }: Suspicion): string {
  return [
    `SUSPICIOUS LABEL ${quote(label)}: ${causes.join('; ')}.`,
    `You probably meant ${quote(meant)}: ${steps.join(', and ')}.`,
    'Ringfence uses the label unchanged. Another ring with the same mistake would get the same label. Members that have the correct label count as foreign.',
    'Correct it on all members at the same time.',
  ].join(' ');
}

function quote(text: string): string {
  return show(text, LABEL_MAX_BYTES);
}

/** Replaces `${A:-${B}}` with the variable that a shell would use. */
function unnest(written: string, { env, causes }: Inquiry): string {
  let text = written;
  for (let depth = 0; depth < NESTING_MAX; depth++) {
    text = text.replace(NESTED_VARIABLE, (_, name: string, fallback: string) =>
      lookUp(env, name) ? `\${${name}}` : fallback,
    );
  }
  if (text !== written)
    causes.add(`a variable inside another variable's default value, as in \${A:-\${B}}, is not expanded`);
  return text;
}

/**
 * Removes text that does not belong in a cluster label (STRAY), and turns every placeholder into a variable. The
 * warning refers to `text` by the words in `subject`, as in "it has a trailing separator".
 */
function repair(text: string, subject: string, { owner, causes }: Inquiry): string {
  let repaired = text;
  const replace = (pattern: RegExp, what: string, by: (found: string) => string) => {
    repaired = repaired.replace(pattern, (found) => {
      causes.add(`${subject} has ${what}`);
      return by(found);
    });
  };
  const variable = (name: string) => (owner === 'gateway' ? lookUp(OF_POD, name) : undefined) ?? `\${${name}}`;
  replace(PLACEHOLDER, 'a template that was not rendered', (found) => variable(nameFor(found)));
  replace(OTHER_VARIABLE, `a variable that is not in the form \${NAME}`, (found) =>
    variable(found.replace(/env:|\W/gi, '')),
  );
  if (owner === 'fence') replace(POD_LABEL, 'braces that only a gateway expands', (found) => variable(nameFor(found)));
  else if (!text.includes('{namespace}'))
    replace(OWN_NAMESPACE, "the gateway's own namespace instead of each pod's", () => '{namespace}');
  if (repaired !== repaired.normalize())
    replace(/.+/gs, 'an accent as a separate character', (found) => found.normalize());
  for (const [pattern, what, by] of STRAY) replace(pattern, what, () => by);
  return repaired;
}

/** Derives a variable name from a placeholder, such as NAMESPACE from `{{ .Release.Namespace | quote }}`. */
function nameFor(placeholder: string): string {
  if (/Release\.Name\b|\/instance/.test(placeholder)) return 'RELEASE';
  const words = placeholder.replace(/\|.*/, '').match(/[a-z][a-z\d]*(?:_[a-z\d]+)*/gi);
  return words?.at(-1)?.toUpperCase() ?? 'NAME';
}

/** The value that a variable was probably meant to have. */
function meantValue(name: string, fallback: string | undefined, inquiry: Inquiry): string {
  const { env, causes, steps } = inquiry;
  const value = lookUp(env, name)?.slice(0, WRITTEN_MAX_CHARACTERS);
  if (!value) {
    if (fallback !== undefined) return fallback;
    if (value === '') causes.add(`the variable ${name} is empty`);
    steps.add(`give ${name} a value`);
    return `<${name}>`;
  }
  if (value.includes('${')) causes.add(`the variable ${name} contains another variable, which is not expanded`);
  const repaired = repair(value, `the variable ${name}`, inquiry);
  const meant =
    repaired.replace(
      VARIABLE,
      (_, inner: string, or?: string) => (inner !== name && lookUp(env, inner)) || or || `<${inner}>`,
    ) || `<${name}>`;
  if (meant !== value) steps.add(`set ${name}=${quote(meant).slice(1, -1)}`);
  return meant;
}
