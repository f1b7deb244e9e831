/** Reads the deaths that the members on the real nodes have logged. */

import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { NODES } from '../kubernetes/rig/nodes/cluster.ts';
import type { World } from './world.ts';

/** Only the member whose suspicion has timed out logs the first. Every serf agent logs the second. */
const DEATH_LINES = [/(?<=Marking )\S+/g, /(?<=EventMemberFailed: )\S+/g];

export interface Death {
  /** The name of the member. */
  readonly member: string;
  readonly observerPod: string;
}

export class DeathLog {
  readonly #world: World;
  /** How many bytes of each file have been read. */
  readonly #offsets = new Map<string, number>();

  constructor(world: World) {
    this.#world = world;
    for (const file of this.#files()) this.#offsets.set(file, statSync(file).size);
  }

  /** Returns the deaths since the last call. A death that several members of one ring have logged is returned once. */
  readNew(): readonly Death[] {
    const logs = this.#files().map((file) => ({ observerPod: basename(file, '.log'), text: this.#readRest(file) }));
    const deaths = DEATH_LINES.flatMap((line) =>
      logs.flatMap(({ observerPod, text }) => (text.match(line) ?? []).map((member) => ({ member, observerPod }))),
    );
    const keys = deaths.map(({ member, observerPod }) => `${member} ${observerPod.replace(/\d+$/, '')}`);
    return deaths.filter((_death, index) => keys.indexOf(keys[index] as string) === index);
  }

  #readRest(file: string): string {
    const bytes = readFileSync(file);
    const rest = bytes.subarray(this.#offsets.get(file));
    this.#offsets.set(file, bytes.length);
    return rest.toString();
  }

  #files(): readonly string[] {
    return NODES.map((node) => join(this.#world.cluster.folder(node, 'log'), 'members'))
      .filter((directory) => existsSync(directory))
      .flatMap((directory) => readdirSync(directory).map((file) => join(directory, file)));
  }
}
