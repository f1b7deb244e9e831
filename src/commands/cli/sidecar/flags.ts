/** The flags that `ringfence inject` and `ringfence webhook` share. */
import { type Command, InvalidArgumentError, Option } from 'commander';
import { VERSION } from '../../../base/process/version.ts';
import type { SidecarOptions } from '../../../modes/sidecar/target.ts';

export interface SidecarFlags extends SidecarOptions {
  /** What to do with a member that cannot have a sidecar. */
  readonly unfit: 'deny' | 'skip';
}

export const DEFAULT_IMAGE = `ringfence:${VERSION}`;

/** `unfit` is the default for `--unfit`. */
export function addSidecarFlags(command: Command, unfit: SidecarFlags['unfit']): Command {
  return command
    .addOption(
      new Option('--image <image>', "the sidecar's image")
        .env('RINGFENCE_IMAGE')
        .default(DEFAULT_IMAGE)
        .argParser(parseImage),
    )
    .option('--plain-container', 'use an ordinary container instead of a native sidecar, for Kubernetes before 1.29')
    .option('--net-admin', 'also give the sidecar NET_ADMIN, which it needs on nodes with Linux before 5.17')
    .option(
      '--admit-pods',
      "if no annotation sets an allowlist, allow the ring's pods as listed by the API server (needs a Role)",
    )
    .addOption(
      new Option('--unfit <action>', 'what to do with a member that cannot have a sidecar')
        .choices(['deny', 'skip'])
        .default(unfit),
    );
}

function parseImage(text: string): string {
  if (/^[\w[][\w.:/@[\]-]{0,511}$/.test(text) && !/[:/@]$/.test(text)) return text;
  throw new InvalidArgumentError(`Specify an image, such as registry.example/${DEFAULT_IMAGE}.`);
}
