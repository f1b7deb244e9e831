/** A certificate that someone else provides in files, such as cert-manager. */
import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { watchCertificates } from '../../inputs/config/secrets/certificates.ts';
import type { CertificateSource } from './server.ts';

/** Rejects with a FileError. */
export async function openCertificateFiles(certFile: string, keyFile: string, log: Log): Promise<CertificateSource> {
  const files = await watchCertificates({ certFile, keyFile, caFile: '' }, Date.now, ({ code, message }) =>
    log[code === 'tls_files_bad' ? 'warn' : 'info']({ code }, message),
  );
  return { value: files.value, whyNotReady: () => undefined, start: () => files.start(SYSTEM_CLOCK), stop: files.stop };
}
