/** Finds the write token for a command. */
import { readOrEmpty } from '../../../base/process/files.ts';
import type { WriteToken } from '../../../report/admin/auth.ts';

/**
 * Without `--token`, tries the current tokens of this pod's gateway, and then RINGFENCE_TOKEN. The variable comes last
 * because in a pod it is fixed at startup, and may be stale.
 */
export function withToken<Flags extends { readonly token?: WriteToken | undefined }>(flags: Flags): Flags {
  const { GATEWAY_TOKENS_FILE = '', RINGFENCE_TOKEN = '' } = process.env;
  // The file exists only in a gateway's pod, and the gateway already logs any failure to write it.
  const valid = () => [...new Set([...readOrEmpty(GATEWAY_TOKENS_FILE).split('\n'), RINGFENCE_TOKEN])];
  return { ...flags, token: flags.token ?? { valid } };
}
