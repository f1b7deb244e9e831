/** The shell command that makes an app forget an instance, by the same route by which the check read the page. No I/O. */

import { percentEncoded } from '../../control/ring/orphans.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { type PodServer, proxyPath } from './pod-client.ts';
import { portForwardArgs } from './port-forward.ts';

export interface RingPage {
  readonly server: PodServer;
  readonly path: string;
}

/** The app confirms the request with a redirect, which kubectl prints as an error. Real errors pass. */
const SAY_FORGOTTEN = "2>&1 | sed 's/.*status code 302.*/forgotten/'";

/** How long curl may take, in seconds. */
const CURL_MAX_S = 30;

/** `kubectl` is how the command calls it. */
export function forgetCommand({ server, path }: RingPage, id: string, kubectl: string): string {
  const field = `forget=${percentEncoded(id)}`;
  if (server.route === 'proxy')
    return `${kubectl} create --raw ${shellWord(`${proxyPath(server)}${path}?${field}`)} -f /dev/null ${SAY_FORGOTTEN}`;
  // The first shell prints the process ID that kubectl then takes over, so that the second can stop it. kubectl's first
  // line is "Forwarding from ADDRESS -> PORT".
  const forward = `sh -c 'echo $$; exec "$@"' - ${kubectl} ${portForwardArgs(server.pod, server.port).map(shellWord).join(' ')}`;
  const url = server.isTls ? `-k "https://$at${path}"` : `"http://$at${path}"`;
  const post = `curl -fsS --noproxy '*' -m ${CURL_MAX_S} -o /dev/null -d ${field} ${url}`;
  return `${forward} | (read -r pid; trap 'kill $pid 2>/dev/null' EXIT; read -r x x at x && ${post} && echo forgotten)`;
}
