/** Decides when a waiting pod has evidence that Ringfence is off, or none left that it is installed. No I/O. */

import type { ServicePresence } from '../../inputs/discovery/service-name.ts';
import { type InstallationName, offServiceNameOf } from '../../inputs/kubernetes/off-switch.ts';

/**
 * How long DNS must deny the Service. CoreDNS caches a denial for up to 30 s, so a shorter one may be left from before
 * the installation, or from a moment in which the Service was being replaced.
 */
export const ABSENT_MS = 32_000;
/** How long a pod waits without any answer from the cluster's DNS. */
export const NO_ANSWER_MS = 600_000;

/** The chart's Service is NAME-await.NAMESPACE.svc. Returns undefined for any other Service. */
export function installationOf(awaitService: string | undefined): InstallationName | undefined {
  const [, release, namespace] = /^([^.]+)-await\.([^.]+)\.svc$/.exec(awaitService ?? '') ?? [];
  return release && namespace ? { release, namespace } : undefined;
}

export class InstallationEvidence {
  /** The Service that turns the installation off, as NAME.NAMESPACE.svc. */
  readonly offService: string | undefined;
  readonly #service: string;
  #wasOff = false;
  /** When the Service was last seen, or else when the wait began. */
  #presentMs: number;
  #firstAbsentMs: number | undefined;

  constructor(service: string, nowMs: number) {
    const installation = installationOf(service);
    this.offService = installation && `${offServiceNameOf(installation.release)}.${installation.namespace}.svc`;
    this.#service = service;
    this.#presentMs = nowMs;
  }

  /**
   * Records the result of a lookup of `offService`. Returns why the wait must end, or undefined if it goes on. The end
   * cannot be undone, so it takes two answers in a row.
   */
  recordSwitch(presence: ServicePresence): string | undefined {
    const isConfirmed = this.#wasOff && presence === 'present';
    this.#wasOff = presence === 'present';
    return isConfirmed ? `Ringfence is off (the Service ${this.offService} exists)` : undefined;
  }

  /** Records the result of a lookup. Returns why the wait must end, or undefined if it goes on. */
  record(presence: ServicePresence, nowMs: number): string | undefined {
    switch (presence) {
      case 'present':
        this.#presentMs = nowMs;
        this.#firstAbsentMs = undefined;
        return undefined;
      case 'absent':
        this.#firstAbsentMs ??= nowMs;
        if (nowMs - this.#firstAbsentMs < ABSENT_MS) return undefined;
        return `the Service ${this.#service} does not exist, so Ringfence was uninstalled or no longer makes pods wait`;
      case 'unknown':
        if (nowMs - this.#presentMs < NO_ANSWER_MS) return undefined;
        return `the cluster's DNS has not confirmed the Service ${this.#service} for ${NO_ANSWER_MS / 60_000} minutes`;
    }
  }

  /** Tells the reader of the pod's log what a result means for the wait. */
  describe(presence: ServicePresence): string {
    switch (presence) {
      case 'present':
        return `Ringfence is installed (the Service ${this.#service} exists), so the wait continues.`;
      case 'absent':
        return `The Service ${this.#service} does not exist. Unless it returns, the wait ends in ${ABSENT_MS / 1_000} s.`;
      case 'unknown':
        return `The cluster's DNS does not answer for ${this.#service}. Without an answer, the wait ends after ${NO_ANSWER_MS / 60_000} minutes.`;
    }
  }
}
