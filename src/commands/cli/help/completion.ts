/** `ringfence completion`: generates a shell completion script from the parser's command definitions. */
import type { Command } from 'commander';
import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { STAGES } from '../../../core/policy/stage.ts';

/** The completions for a value: file paths, or a list of words. */
type Offer = 'paths' | readonly string[];

interface Flag {
  /** The flag's names, with their dashes. */
  readonly names: readonly string[];
  readonly description: string;
  /** Undefined if the flag takes no value. */
  readonly value: Offer | undefined;
}

interface Syntax {
  readonly name: string;
  readonly description: string;
  readonly flags: readonly Flag[];
  readonly argument: Offer;
}

const SHELLS = new Map(Object.entries({ bash, zsh, fish }));

/** Throws a CliError for an unknown shell. */
export function printCompletion(program: Command, shell: string): number {
  const render = SHELLS.get(shell);
  if (render === undefined) {
    const known = [...SHELLS.keys()].join(', ');
    throw new CliError(EXIT.usage, [`ringfence: no completion for ${oneLine(shell)}; supported shells: ${known}`]);
  }
  process.stdout.write(render(syntaxOf(program), program.commands.map(syntaxOf)));
  return EXIT.ok;
}

function syntaxOf(command: Command): Syntax {
  const options = command.createHelp().visibleOptions(command);
  return {
    name: command.name(),
    description: command.description(),
    flags: options.map(({ short, long, description, required, flags }) => ({
      names: [short, long].filter((name) => name !== undefined),
      description,
      value: required ? offerFor(/<(\w+)/.exec(flags)?.[1]) : undefined,
    })),
    argument: offerFor(command.registeredArguments[0]?.name()),
  };
}

/** `placeholder` is the value's name in the help, such as `file` in `--config <file>`. */
function offerFor(placeholder: string | undefined): Offer {
  if (placeholder === 'file' || placeholder === 'dir') return 'paths';
  if (placeholder === 'shell') return [...SHELLS.keys()];
  return placeholder === 'stage' ? STAGES : [];
}

/** Quotes text in a form that all three shells accept. */
function quote(text: string): string {
  return `'${text.replace(/['\\]/g, "'\\$&'")}'`;
}

function bash(program: Syntax, commands: readonly Syntax[]): string {
  const offer = (what: Offer) => (what === 'paths' ? 'return' : `words=${quote(what.join(' '))}`);
  const cases = ({ name, flags, argument }: Syntax) => [
    ...flags.flatMap(({ names, value }) =>
      value === undefined ? [] : `${names.map((flag) => `${name},${flag},*`).join('|')}) ${offer(value)} ;;`,
    ),
    `${name},*,-*) ${offer(flags.flatMap(({ names }) => names))} ;;`,
    `${name},*) ${offer(argument)} ;;`,
  ];
  const first = { ...program, name: '', argument: commands.map(({ name }) => name) };
  return `_ringfence() {
  local command= words= previous=$3
  ((COMP_CWORD > 1)) && command=\${COMP_WORDS[1]}
  [[ $previous == = ]] && previous=\${COMP_WORDS[COMP_CWORD - 2]}
  # After "return", bash completes paths.
  case "$command,$previous,$2" in
    ${[first, ...commands].flatMap(cases).join('\n    ')}
  esac
  compopt +o default 2>/dev/null
  COMPREPLY=($(compgen -W "$words" -- "$2"))
}
complete -o default -F _ringfence ringfence
`;
}

function zsh(program: Syntax, commands: readonly Syntax[]): string {
  const offer = (what: Offer) => `:value:${what === 'paths' ? '_files' : `(${what.join(' ')})`}`;
  const specs = ({ names, description, value }: Flag) =>
    names.map((name) =>
      quote(`*${name}[${description.replace(/[[\]:]/g, '\\$&')}]${value === undefined ? '' : offer(value)}`),
    );
  const call = ({ flags, argument }: Syntax) =>
    ['_arguments', ...flags.flatMap(specs), quote(offer(argument))].join(' ');
  return `#compdef ringfence
_ringfence() {
  local -a described=(
    ${commands.map(({ name, description }) => quote(`${name}:${description}`)).join('\n    ')}
  )
  if ((CURRENT == 2)); then
    _describe command described || ${call(program)}
    return
  fi
  shift words
  ((CURRENT--))
  case $words[1] in
    ${commands.map((command) => `${command.name}) ${call(command)} ;;`).join('\n    ')}
  esac
}
# Loaded from fpath, or sourced.
if [[ $funcstack[1] == _ringfence ]]; then _ringfence "$@"; else compdef _ringfence ringfence; fi
`;
}

function fish(program: Syntax, commands: readonly Syntax[]): string {
  const offer = (what: Offer) => (what === 'paths' ? '-F' : `-f -a ${quote(what.join(' '))}`);
  const spec = ({ names, description, value }: Flag) => {
    const spelled = names.map((name) => (name.startsWith('--') ? `-l ${name.slice(2)}` : `-s ${name.slice(1)}`));
    return `${spelled.join(' ')} -d ${quote(description)}${value === undefined ? '' : ` -r ${offer(value)}`}`;
  };
  const when = (condition: string, specs: readonly string[]) =>
    specs.map((one) => `complete -c ringfence -n ${quote(condition)} ${one}\n`).join('');
  const names = commands.map(({ name, description }) => `${offer([name])} -d ${quote(description)}`);
  return [
    when('__fish_use_subcommand', [...names, ...program.flags.map(spec)]),
    ...commands.map(({ name, flags, argument }) =>
      when(`__fish_seen_subcommand_from ${name}`, [offer(argument), ...flags.map(spec)]),
    ),
  ].join('');
}
