/**
 * Determines which metric series a fence can be expected to produce. Those series are exported from startup, with the
 * value zero. To keep the output short, any other series is exported only once it has counted something (table.ts).
 */

import { canEnter, type FenceState, guardsOutbound } from '../../control/fence/state.ts';
import type { TrafficClass } from '../../core/policy/counters.ts';
import type { LabelState } from '../../core/policy/decide.ts';
import { REFUSED_REASONS, type RejectReason, SHIELD_REASONS } from '../../core/policy/reason.ts';
import type { Stage } from '../../core/policy/stage.ts';

/**
 * Whether the fence can see frames of this traffic class. UDP always uses memberlist's native transport, dskit sends
 * its packets over TCP, and a fence in listen mode sees no outbound streams.
 */
export function classOccurs({ config }: FenceState, { direction, transport, kind }: TrafficClass): boolean {
  if (!guardsOutbound(config) && direction === 'outbound') return transport === 'native' && kind === 'packet';
  const configured = config.streams.transport;
  if (kind === 'packet' && transport === 'native') return true;
  if (kind === 'packet' && (transport === 'tls' || transport === 'unknown')) return false;
  switch (transport) {
    case 'native':
    case 'dskit':
      return configured === transport || configured === 'auto';
    case 'alertmanager':
      return configured === transport;
    case 'tls':
    case 'unknown':
      return true;
  }
}

/** Whether a frame of the given traffic class can be in the label state `state`. */
export function stateOccurs({ transport }: TrafficClass, state: LabelState): boolean {
  if (transport === 'tls') return state === 'opaque';
  if (transport === 'unknown') return state === 'malformed';
  return state !== 'opaque';
}

/** Whether the fence can reject a frame of the given traffic class for `reason`. */
export function reasonOccurs(
  fence: FenceState,
  { direction, transport, kind }: TrafficClass,
  reason: RejectReason,
): boolean {
  const { config } = fence;
  const readable = transport === 'native' || transport === 'dskit' || transport === 'alertmanager';
  const connection = kind === 'stream' || transport === 'dskit' || transport === 'alertmanager';
  // The shield checks everything that the app receives, including responses on streams that the app dialled.
  const reachesApp = direction === 'inbound' || kind === 'stream';
  switch (reason) {
    case 'label_empty':
    case 'label_truncated':
    case 'label_double':
    case 'label_foreign':
      return readable;
    case 'label_missing':
      return readable && direction === 'inbound' && canEnter(fence, 'enforce');
    case 'peer_not_admitted':
      return fence.context.admission().hasRules && transport !== 'unknown';
    case 'peer_foreign':
      return transport !== 'unknown';
    case 'peer_changed':
      return transport !== 'unknown' && direction === 'outbound' && config.mode.kind === 'transparent';
    case 'tls_unterminated':
      return transport === 'tls' && config.tls === undefined;
    case 'tls_handshake_failed':
      return transport === 'tls' && config.tls !== undefined;
    case 'stream_unknown_type':
      return transport === 'unknown';
    case 'dskit_truncated':
    case 'dskit_oversize':
      return transport === 'dskit' && kind === 'packet';
    case 'alertmanager_oversize':
    case 'alertmanager_malformed':
      return transport === 'alertmanager';
    case 'shield_empty_message':
    case 'shield_bad_version':
    case 'shield_bad_length':
    case 'shield_bomb':
    case 'shield_bad_incarnation':
    case 'shield_disguised':
      return readable && reachesApp && config.shield;
    case 'shield_empty_plaintext':
      return readable && reachesApp && config.shield && config.encryption.keyFiles.length > 0;
    case 'shield_reflection':
      return readable && config.shield && kind === 'packet' && direction === 'inbound';
    case 'shield_push_pull_size':
    case 'shield_memory':
      return readable && kind === 'stream' && config.shield;
    case 'hold_timeout':
    case 'hold_limit':
    case 'header_timeout':
      return readable && connection;
    case 'idle_timeout':
      return transport !== 'unknown' && connection;
    case 'streams_limit':
    case 'peer_streams_limit':
      // A connection over the limit is refused before its first byte reveals the transport.
      return transport === 'unknown' && kind === 'stream';
    case 'not_intercepted':
      return config.mode.kind === 'transparent' && direction === 'inbound' && !readable === (kind === 'stream');
  }
}

/**
 * Rejection reasons that apply only at some stages. The reasons that start with `label_` also depend on the stage, and
 * `wouldRejectOccurs` checks for them separately.
 */
const STAGE_DEPENDENT: ReadonlySet<RejectReason> = new Set([
  ...REFUSED_REASONS,
  ...SHIELD_REASONS,
  'stream_unknown_type',
]);

/**
 * Whether advancing to `stage` can make the fence start rejecting frames for `reason`. That is false for limits, for
 * example, which are the same at every stage.
 */
export function wouldRejectOccurs(reason: RejectReason, stage: Stage): boolean {
  if (stage === 'observe') return false;
  if (reason === 'label_missing') return stage === 'enforce';
  return STAGE_DEPENDENT.has(reason) || reason.startsWith('label_');
}
