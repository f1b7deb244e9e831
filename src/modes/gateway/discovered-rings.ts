/**
 * Adjusts the settings of a ring that was discovered only through the table of known apps. No user asked to fence such
 * a ring: its fences may appear merely because the gateway was upgraded. So the ring starts at `observe` regardless of
 * the configured stage, and advances only when that is known to be safe. No I/O.
 */
import { fenceFileOf, isPattern } from '../../inputs/config/gateway.ts';
import type { GatewayFile, RingSettings } from '../../inputs/config/gateway-schema.ts';
import { resolveFence } from '../../inputs/config/resolve.ts';

/**
 * The settings that would apply to a discovered ring, although the user may have written them with only other rings in
 * mind.
 */
interface SharedSettings {
  readonly gateway: GatewayFile;
  readonly entries: GatewayFile['rings'];
  /** The settings from the annotations of the pod and its namespace. */
  readonly annotated: RingSettings;
}

/**
 * Returns the settings for a discovered ring, which must be able to start at `observe`. Some combinations of the label
 * modes (`wire`, `app.sends` and `app.takes`) rule that out, because they need the fence to add or strip the cluster
 * label. In that case, this drops the label modes from the gateway's settings, from wildcard entries of
 * `gateway.rings`, and from the annotations.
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
