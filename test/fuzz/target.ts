/**
 * A fuzz target is a function of bytes that throws when an invariant breaks. Its input starts with one byte for each of its choices, such
 * as the stage or the chunking, and the rest is the body. Each file of `targets` exports one. No target may dial, resolve or open anything
 * that its input names.
 */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';

/** The values that each choice can take. The first one is the default. */
type Choices = Readonly<Record<string, readonly unknown[]>>;

export type Chosen<C extends Choices> = { readonly [Name in keyof C]: C[Name][number] };

export type Seed<C extends Choices> = readonly [body: Uint8Array | string, chosen?: Partial<Chosen<C>>];

interface Definition<C extends Choices> {
  readonly choices: C;
  /** How many mutated inputs the system tier tries. */
  readonly quickRuns: number;
  seeds(): readonly Seed<C>[];
  run(body: Buffer, chosen: Chosen<C>): void | Promise<void>;
}

export interface Target {
  /** How many bytes at the start of an input are choices. */
  readonly choiceBytes: number;
  readonly quickRuns: number;
  seeds(): Buffer[];
  run(input: Uint8Array): void | Promise<void>;
  /** The choices and the body of an input, for people. */
  describe(input: Uint8Array): string;
}

export function defineTarget<const C extends Choices>({ choices, quickRuns, seeds, run }: Definition<C>): Target {
  const entries = Object.entries(choices);
  const chosenOf = (input: Uint8Array) =>
    Object.fromEntries(entries.map(([name, values], i) => [name, values[(input[i] ?? 0) % values.length]]));
  const bodyOf = (input: Uint8Array): Buffer => Buffer.from(input.subarray(entries.length));
  const inputOf = ([body, chosen = {}]: Seed<C>): Buffer => {
    const head = entries.map(([name, values]) => (name in chosen ? values.indexOf(chosen[name]) : 0));
    return Buffer.concat([Buffer.from(head), Buffer.from(body)]);
  };
  return {
    choiceBytes: entries.length,
    quickRuns,
    seeds: () => seeds().map(inputOf),
    run: (input) => run(bodyOf(input), chosenOf(input) as Chosen<C>),
    describe: (input) =>
      `${JSON.stringify(chosenOf(input))} ${JSON.stringify(bodyOf(input).toString('latin1')).replace(/[^ -~]/g, hexEscape)}`,
  };
}

function hexEscape(character: string): string {
  return `\\x${character.charCodeAt(0).toString(16)}`;
}

export const NO_YES = [false, true] as const;

/** A choice of any number that fits a byte. */
export const ANY_BYTE: readonly number[] = Array.from({ length: 256 }, (_, i) => i);

export function targetNames(): string[] {
  return readdirSync(join(import.meta.dirname, 'targets'))
    .map((file) => file.replace(/\.ts$/, ''))
    .sort();
}

export async function loadTarget(name: string): Promise<Target> {
  const module: { readonly target: Target } = await import(`./targets/${name}.ts`);
  return module.target;
}
