/**
 * What fences know about their apps' cluster label. Gateways send it to the leader, and sidecars to
 * `ringfence status --fleet`.
 */
import * as z from 'zod';
import { boolean, type Infer, optionalString, stage, string, strings } from './fields.ts';

const hexLabel = string.regex(/^(?:[0-9a-f]{2}){0,255}$/);

export const memberFactsSchema = z.object({
  /** The name of the pod or of the member, escaped. */
  name: string,
  stage,
  /** The cluster label that the fence uses, in hex. */
  ringLabel: hexLabel,
  /** The cluster label that the app sends, in hex. Empty if it sends none, and omitted until the fence knows. */
  appLabel: hexLabel.optional(),
  /** Whether the app may also accept other cluster labels. Unused, but 0.4.0 ignores facts without it. */
  takesAny: boolean,
  /** Whether the app rejects other cluster labels. Omitted unless the app has shown this since it last started. */
  verifiesLabel: boolean.optional(),
  /** Some addresses that the fence rejects, but that the app's label would not. Omitted until the fence knows. */
  unstoppedPeers: strings.optional(),
  isIdle: boolean,
  /** Set while the app does not listen. */
  isDown: boolean.optional(),
  isSerf: boolean,
  /** Why the fence cannot detect and translate its app's cluster label, as a clause. */
  whyUndetectable: optionalString,
});
export type MemberFacts = Infer<typeof memberFactsSchema>;
