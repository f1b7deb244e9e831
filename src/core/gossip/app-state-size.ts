/**
 * Compares the size of the app's state in a push/pull, such as Alertmanager's silences, with the fence's limits. If the
 * state exceeds a limit, every push/pull would be rejected at `accept`, so the step to that stage is blocked even if no
 * such rejection has been counted yet.
 *
 * The size is unknown while the app has no peer, or if the fence cannot decrypt its gossip. The app has a size limit of
 * its own, which raising the fence's limit does not change.
 */

export interface AppStateSize {
  readonly atMs: number;
  readonly bytes: number;
  /** The compressed size of the whole push/pull. Undefined if it was not compressed. */
  readonly compressedBytes: number | undefined;
}

/** The size limits from the `limits` section of the configuration, in bytes. */
export type StateLimits = Readonly<Record<'userStateBytes' | 'decompressedBytes' | 'holdBytes', number>>;

export interface LimitUse {
  readonly setting: keyof StateLimits;
  readonly bytes: number;
  readonly limitBytes: number;
}

export interface LargeState {
  readonly bytes: number;
  /** The limits that the state approaches or exceeds. Never empty. */
  readonly uses: readonly LimitUse[];
}

/** The fraction of a limit above which the fence warns. */
export const WARNING_SHARE = 0.75;

/**
 * Returns each limit for which the app's state uses more than the fraction `share`. The fence buffers a compressed
 * push/pull and decompresses it in full, so two more limits apply to a compressed push/pull.
 */
export function limitsUsedAbove(share: number, size: AppStateSize, limits: StateLimits): LimitUse[] {
  const { bytes, compressedBytes } = size;
  const uses: LimitUse[] = [{ setting: 'userStateBytes', bytes, limitBytes: limits.userStateBytes }];
  if (compressedBytes !== undefined) {
    uses.push(
      { setting: 'decompressedBytes', bytes, limitBytes: limits.decompressedBytes },
      { setting: 'holdBytes', bytes: compressedBytes, limitBytes: limits.holdBytes },
    );
  }
  return uses.filter((use) => use.bytes > share * use.limitBytes);
}

const KIB = 1024;
const MIB = 1024 * KIB;

/** Formats a size, for example "16.2 MiB". */
export function sizeText(bytes: number): string {
  return bytes < MIB ? `${Number((bytes / KIB).toFixed(1))} KiB` : `${Number((bytes / MIB).toFixed(1))} MiB`;
}

/** Returns advice such as "raise limits.userStateBytes (now 20 MiB) on every fence of the ring". */
export function raiseLimitsText(uses: readonly LimitUse[]): string {
  const settings = uses.map(({ setting, limitBytes }) => `limits.${setting} (now ${sizeText(limitBytes)})`);
  const needsRestart = uses.some(({ setting }) => setting === 'holdBytes');
  return `raise ${settings.join(' and ')} on every fence of the ring${needsRestart ? ', and restart the fences' : ''}`;
}

/** Explains why an oversized state makes the step to `accept` unsafe. */
export function oversizeStateText({ bytes, uses }: LargeState): string {
  return `every push/pull would be rejected, because the app's state (${sizeText(bytes)}) exceeds a limit: ${raiseLimitsText(uses)}`;
}
