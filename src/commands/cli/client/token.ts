/** Where a command finds the write token. */
import { readFileSync } from 'node:fs';
import type { WriteToken } from '../../../report/admin/auth.ts';

/** Without `--token`: the tokens that the gateway of this pod holds now, and then RINGFENCE_TOKEN, which in a pod dates from its start. */
export function withToken<Flags extends { readonly token?: WriteToken | undefined }>(flags: Flags): Flags {
  const { GATEWAY_TOKENS_FILE = '', RINGFENCE_TOKEN = '' } = process.env;
  const valid = () => [...new Set([...linesOf(GATEWAY_TOKENS_FILE), RINGFENCE_TOKEN])];
  return { ...flags, token: flags.token ?? { valid } };
}

function linesOf(file: string): readonly string[] {
  try {
    return readFileSync(file, 'utf8').split('\n');
  } catch {
    // Only a gateway's pod has the file, and a gateway that cannot write it says so in its log.
    return [];
  }
}
