import type { FenceConfig } from '../../inputs/config/resolve.ts';

/** A fence's configuration. A reload replaces it, so do not cache it. Only `Fence.reconfigure` writes to it. */
export class FenceSettings {
  current: FenceConfig;
  /** The new configuration while a reload checks and applies its stage. */
  pending: FenceConfig | undefined;

  constructor(config: FenceConfig) {
    this.current = config;
  }

  /** The configuration against which a stage change is checked. It determines the highest stage and the label modes. */
  get incoming(): FenceConfig {
    return this.pending ?? this.current;
  }
}
