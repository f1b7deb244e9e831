/** What the fence concludes from a ping that fails or times out. */

import type { Clock } from '../../base/process/clock.ts';
import type { PingResult } from './prober.ts';

/**
 * These errors originate on this machine (file descriptors, memory, permissions, routes), so they say nothing about the
 * member. The list also includes a certificate name mismatch. The app may check the member's certificate against a
 * different name than the fence does. The last entry is from a fence that cannot terminate TLS (tls/opening.ts).
 */
const LOCAL_ERRORS: ReadonlySet<string> = new Set([
  'EMFILE',
  'ENFILE',
  'ENOMEM',
  'ENOBUFS',
  'EAGAIN',
  'EACCES',
  'EPERM',
  'EINVAL',
  'EMSGSIZE',
  'EADDRINUSE',
  'EADDRNOTAVAIL',
  'EAFNOSUPPORT',
  'ENETUNREACH',
  'ENETDOWN',
  'ERR_TLS_CERT_ALTNAME_INVALID',
  'ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL',
]);

export const SILENT: PingResult = Object.freeze({ outcome: 'silent' });
export const ABSENT: PingResult = Object.freeze({ outcome: 'silent', because: 'absent' });
export const TIMED_OUT: PingResult = Object.freeze({ outcome: 'silent', because: 'timeout' });
export const LATE: PingResult = Object.freeze({ outcome: 'unable', because: 'late' });
export const SEALED: PingResult = Object.freeze({ outcome: 'silent', because: 'sealed' });
export const UNABLE: PingResult = Object.freeze({ outcome: 'unable' });

export function resultOfError(error: unknown): PingResult {
  const { code = '' } = error as NodeJS.ErrnoException;
  if (['ECONNREFUSED', 'EHOSTUNREACH', 'ETIMEDOUT'].includes(code)) return ABSENT;
  return LOCAL_ERRORS.has(code) ? UNABLE : SILENT;
}

/** A timer that fires this much too late shows that the process was busy or stopped, or that its clock jumped. */
const LATE_MS = 250;

/** How many times a wait is repeated if its timer fires late. */
const RENEWALS_MAX = 3;

/**
 * Waits `waitMs` for a peer's response, and then calls `onOver`. If the timer fires late, this process was stalled and
 * may have missed the response, so the wait is repeated. If the timer is late on every attempt, `wasResponsive` is
 * false, and the timeout says nothing about the peer. Returns a function that cancels the wait.
 */
export function responseTimeout(clock: Clock, waitMs: number, onOver: (wasResponsive: boolean) => void): () => void {
  let renewals = 0;
  let cancelled = false;
  let cancelTimer = () => {};
  const wait = (): void => {
    const dueMs = clock.now() + waitMs;
    cancelTimer = clock.after(waitMs, () => {
      const late = clock.now() - dueMs > LATE_MS;
      if (late && renewals < RENEWALS_MAX) {
        renewals++;
        wait();
        return;
      }
      // Node runs timers before it reads sockets, so a response may already be queued. Let it be read before reporting
      // the timeout.
      setImmediate(() => {
        if (!cancelled) onOver(!late);
      });
    });
  };
  wait();
  return () => {
    cancelled = true;
    cancelTimer();
  };
}
