/** The part of `GET /api/v1/adoption?brief=true` that other fences read. adoption.ts declares the rest. */
import * as z from 'zod';
import { boolean, essential, type Infer, optionalBoolean, optionalString, stage, string } from './fields.ts';

export const BRIEF_ADOPTION_PATH = '/api/v1/adoption?brief=true';

/** memberlist does not limit the length of names, but a fence stores those of all its peers. */
const name = string.max(1_024);
const optionalName = name.optional();
const hexLabel = string.regex(/^(?:[0-9a-f]{2}){1,255}$/);

/** What a fence reports about itself. Every field feeds other fences' decisions about stages or the allowlist. */
export const peerFenceSchema = z.object({
  /** The name of the fence's ring, escaped. */
  cluster: optionalName,
  /** The cluster label, in hex. */
  label: hexLabel,
  /** The cluster label that the fence proposes for its ring, in hex (`wantedLabelOf` in fence/state.ts). */
  wantedLabel: hexLabel.nullable().optional(),
  /** Whether the fence has ever seen all of its peers use its own cluster label. Only a sidecar reports this. */
  isLabelConfirmed: optionalBoolean,
  /**
   * The ID of the gateway installation that runs the fence. It distinguishes rings with the same name in different
   * Kubernetes clusters.
   */
  installation: optionalName,
  /** The UID of the app's pod. Only a gateway reports it. */
  podUid: optionalString,
  /** The namespace and name of the app's pod. Only a gateway reports them. */
  podNamespace: optionalString,
  podName: optionalString,
  /**
   * The app's member name, or null while it is unknown. It is not escaped, because other fences compare it with the
   * name in gossip.
   */
  member: name.nullable(),
  /** The address and port that the app advertises. Omitted if DNS or the API server lists that address for the app. */
  advertises: optionalName,
  /** The destination ports that the fence intercepts. Gateways and listen mode omit them. */
  ports: z.array(z.int()).optional(),
  stage: essential(stage),
  /** Whether the fence does not know its stage yet. */
  starting: boolean,
  /** Whether the stage is only a guess (adoption/start/peer-stages.ts). */
  isProvisional: optionalBoolean,
  /** What set the stage, and when. */
  origin: optionalName,
  since: optionalName,
  /** The ring's last `--fleet` command (adoption/missed-command.ts). It counts only in a signed response. */
  command: z.object({ kind: name, stage, sequence: z.int(), atMs: z.int(), setting: name }).optional(),
  /** Whether the app receives no gossip from any listed member of its ring (identity/isolated-app.ts). */
  isAppAlone: optionalBoolean,
  /** Whether the app has never opened the gossip port (fence/unused-port.ts). */
  isUnused: optionalBoolean,
  /** Whether the app's outbound gossip bypasses the fence (transparent/app-listeners.ts). */
  isBypassed: optionalBoolean,
  /**
   * The members that the fence is cutting off, and why it rejects their traffic. An entry with `isApp` refers to the
   * fence's own app, and any other to the member at `address`.
   */
  refusals: z.array(z.object({ address: string, reason: string, isApp: boolean })).optional(),
});
export type PeerFence = Infer<typeof peerFenceSchema>;
