/** The settings that select Kubernetes pods, shared by `gateway` and `admit.pods`. */
import * as z from 'zod';

export const LABEL_KEY = '([a-z0-9.-]{1,253}/)?[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?';
const LABEL_VALUE = '([A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?)?';
const REQUIREMENT = `(!?${LABEL_KEY}|${LABEL_KEY} *(=|==|!=) *${LABEL_VALUE}|${LABEL_KEY} +(in|notin) +\\([^()]+\\))`;
const SELECTOR = new RegExp(`^ *${REQUIREMENT}( *, *${REQUIREMENT})* *$`);
const SELECTOR_WORDS = 'must be a label selector, such as app=tempo,tier!=test or app in (tempo, loki)';
const selector = z
  .string()
  .max(4_096)
  .refine((text) => SELECTOR.test(text), { error: SELECTOR_WORDS });

/** One selector or a list of selectors. The parsed value is always a list. */
export const selectors = z
  .union([selector, z.array(selector).min(1).max(16)], { error: SELECTOR_WORDS })
  .transform((one) => (typeof one === 'string' ? [one] : one));

export const namespaces = z
  .array(z.string().regex(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/, { error: 'is not a valid namespace name' }))
  .max(256)
  .default([]);

const file = (what: string) => z.string().min(1).optional().describe(what);

/** The API server's URL and the credentials for it. */
export const api = z
  .strictObject({
    server: z
      .string()
      .max(1_024)
      .refine(isServer, {
        error: 'must be an https URL, or an http one of this machine, as kubectl proxy has it: http://127.0.0.1:8001',
      })
      .describe('Its URL: `https://HOST:PORT`, or `http://127.0.0.1:8001` beside `kubectl proxy`.'),
    tokenFile: file('The file with the bearer token for the API server.'),
    caFile: file('PEM certificates of the CA that signed the server certificate.'),
    certFile: file('PEM client certificate, to authenticate without a token.'),
    keyFile: file('PEM private key of that certificate.'),
  })
  .optional()
  .describe('The Kubernetes API server, for a process that runs outside a pod. In a pod, the service account is used.');

/** Allows plain HTTP only on loopback, because a token must not leave the machine unencrypted. */
function isServer(text: string): boolean {
  if (!URL.canParse(text)) return false;
  const { protocol, hostname, search, hash, username, password } = new URL(text);
  if (`${search}${hash}${username}${password}` !== '') return false;
  return protocol === 'https:' || (protocol === 'http:' && ['127.0.0.1', '[::1]', 'localhost'].includes(hostname));
}

export const admitPods = z
  .strictObject({
    selector: selectors.describe(
      'A label selector, as `kubectl get pods -l` takes it, or a list of several, of which one must match.',
    ),
    namespaces: namespaces.describe("The namespaces of those pods. Empty: the namespace of the fence's own pod."),
    api,
  })
  .optional()
  .describe(
    'Admits the addresses of these pods, which are watched through the Kubernetes API server. Not for a gateway, which knows the pods of each ring.',
  );
