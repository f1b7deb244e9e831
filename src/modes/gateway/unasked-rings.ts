/**
 * The settings of a ring that only the table of known apps has found. Nobody asked for its fences, and an upgrade of the gateway may be what brings them. So
 * it starts at `observe` whatever is configured, and advances only by steps that are known to be safe. No I/O.
 */
import { fenceFileOf, isPattern } from '../../inputs/config/gateway.ts';
import type { GatewayFile, RingSettings } from '../../inputs/config/gateway-schema.ts';
import { resolveFence } from '../../inputs/config/resolve.ts';

/** The places whose settings may be meant for other rings. */
interface GeneralSettings {
  readonly gateway: GatewayFile;
  readonly entries: GatewayFile['rings'];
  /** By the pod's and its namespace's annotations. */
  readonly annotated: RingSettings;
}

/** Drops label modes that were written for many rings, if they rule `observe` out. */
export function generalSettings(written: GeneralSettings): GeneralSettings {
  const { gateway, entries, annotated } = written;
  const sample = fenceFileOf(gateway, entries, [annotated], { name: 'pod', cluster: 'ring', port: 1 });
  if (resolveFence(sample).floor === 'observe') return written;
  return {
    gateway: withoutLabelModes(gateway),
    entries: entries.map((entry) => (isPattern(entry) ? withoutLabelModes(entry) : entry)),
    annotated: withoutLabelModes(annotated),
  };
}

function withoutLabelModes<Settings extends Pick<RingSettings, 'wire' | 'app'>>(settings: Settings): Settings {
  return { ...settings, wire: undefined, app: { ...settings.app, sends: undefined, takes: undefined } };
}
