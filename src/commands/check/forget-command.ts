/**
 * Builds the shell command that makes an app forget a hash ring instance. The command reaches the pod by the same route
 * as the check did. No I/O.
 */

import { percentEncoded } from '../../control/ring/orphans.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { type PodServer, proxyPath } from './pod-client.ts';
import { portForwardArgs } from './port-forward.ts';

export interface RingPage {
  readonly server: PodServer;
  readonly path: string;
}

/**
 * The app confirms the request with a redirect, which kubectl prints as an error. Real errors are printed unchanged.
 */
const SAY_FORGOTTEN = "2>&1 | sed 's/.*status code 302.*/forgotten/'";

/** The timeout for curl, in seconds. */
const CURL_MAX_S = 30;

/** `kubectl` is the kubectl invocation to use in the command. */
export function forgetCommand({ server, path }: RingPage, id: string, kubectl: string): string {
  const field = `forget=${percentEncoded(id)}`;
  if (server.route === 'proxy')
    return `${kubectl} create --raw ${shellWord(`${proxyPath(server)}${path}?${field}`)} -f /dev/null ${SAY_FORGOTTEN}`;
  // The first shell prints its process ID and then execs kubectl, so that the second shell can stop kubectl. kubectl's
  // first line of output is "Forwarding from ADDRESS -> PORT".
  const forward = `sh -c 'echo $$; exec "$@"' - ${kubectl} ${portForwardArgs(server.pod, server.port).map(shellWord).join(' ')}`;
  const url = server.isTls ? `-k "https://$at${path}"` : `"http://$at${path}"`;
  const post = `curl -fsS --noproxy '*' -m ${CURL_MAX_S} -o /dev/null -d ${field} ${url}`;
  return `${forward} | (read -r pid; trap 'kill $pid 2>/dev/null' EXIT; read -r x x at x && ${post} && echo forgotten)`;
}
