/**
 * Adjusts the settings of a ring that the gateway fences only because it recognises the app (known-apps.ts). No user
 * asked to fence such a ring: its fences may appear merely because the gateway was upgraded. So a running ring starts
 * at `observe` regardless of the configured stage, and advances only when that is known to be safe. No I/O.
 */
import { fenceFileOf, isPattern } from '../../../inputs/config/gateway.ts';
import type { GatewayFile, RingSettings } from '../../../inputs/config/gateway-schema.ts';
import { resolveFence } from '../../../inputs/config/resolve.ts';

/** Settings that the user may have intended only for other rings. */
interface SharedSettings {
  readonly gateway: GatewayFile;
  readonly entries: GatewayFile['rings'];
  /** The settings from the annotations of the pod and its namespace. */
  readonly annotated: RingSettings;
}

/**
 * A discovered ring must be able to start at `observe`, where a fence cannot add or strip the cluster label. The
 * settings `wire`, `app.sends` and `app.takes` may together require the fence to do so. In that case, this function
 * removes all three. It removes them from the gateway's settings, from wildcard entries of `gateway.rings`, and from
 * the annotations.
 */
export function settingsForDiscoveredRing(configured: SharedSettings): SharedSettings {
  const { gateway, entries, annotated } = configured;
  const sample = fenceFileOf(gateway, entries, [annotated], { name: 'pod', cluster: 'ring', port: 1 });
  if (resolveFence(sample).floor === 'observe') return configured;
  return {
    gateway: withoutLabelModes(gateway),
    entries: entries.map((entry) => (isPattern(entry) ? withoutLabelModes(entry) : entry)),
    annotated: withoutLabelModes(annotated),
  };
}

function withoutLabelModes<Settings extends Pick<RingSettings, 'wire' | 'app'>>(settings: Settings): Settings {
  return { ...settings, wire: undefined, app: { ...settings.app, sends: undefined, takes: undefined } };
}
