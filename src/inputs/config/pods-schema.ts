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

export const api = z
  .strictObject({
    server: z
      .string()
      .max(1_024)
      .refine(isServer, {
        error: 'must be an https URL, or a local http URL such as that of kubectl proxy: http://127.0.0.1:8001',
      })
      .describe('`https://HOST:PORT`, or `http://127.0.0.1:8001` for `kubectl proxy`.'),
    tokenFile: file('Bearer token file.'),
    caFile: file('PEM CA certificates.'),
    certFile: file('PEM client certificate.'),
    keyFile: file('PEM client key.'),
  })
  .optional()
  .describe('How to reach the Kubernetes API server when Ringfence runs outside a pod.');

/** Allows plain HTTP only on loopback, because a token must not leave the machine unencrypted. */
function isServer(text: string): boolean {
  if (!URL.canParse(text)) return false;
  const { protocol, hostname, search, hash, username, password } = new URL(text);
  if (`${search}${hash}${username}${password}` !== '') return false;
  return protocol === 'https:' || (protocol === 'http:' && ['127.0.0.1', '[::1]', 'localhost'].includes(hostname));
}

export const admitPods = z
  .strictObject({
    selector: selectors.describe('A Kubernetes label selector, or a list of alternatives.'),
    namespaces: namespaces.describe("Empty: the fence's own namespace."),
    api,
  })
  .optional()
  .describe(
    "Allow the selected pods, as listed by the API server. A gateway does not need this setting to allow its rings' pods.",
  );
