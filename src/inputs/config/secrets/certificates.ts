/** A fence's certificate, key and CA, reloaded when their files change. No message from here contains key material. */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import type { Stage } from '../../../core/policy/stage.ts';
import type { Fault, StreamSettings } from '../../../proxy/contract.ts';
import { CredentialMirror } from '../../../proxy/tls/credential-mirror.ts';
import { Credentials } from '../../../proxy/tls/credentials.ts';
import { PeerHandshakes } from '../../../proxy/tls/peer-handshakes.ts';
import type { FenceConfig } from '../resolve.ts';
import { loadFiles, sameContents } from './small-files.ts';
import { type LastGoodFiles, openWatchedFiles, type WatchedFiles } from './watched-files.ts';

/** A chain with a few intermediate certificates takes a few KiB, and a bundle of all public roots about 250 KiB. */
const CERT_FILE_MAX_BYTES = 1024 * 1024;

/** The expiry warning starts this long before a certificate expires. */
const EXPIRY_WARNING_MS = 24 * 3_600_000;

const UNREAD_REMEDY = 'Give the app and the fence certificates from the same CA, and restart the app if it is behind';

export interface FenceTls extends Pick<WatchedFiles<unknown>, 'problem' | 'check' | 'start' | 'stop'> {
  /**
   * The fence's stream settings, including its certificates if it terminates TLS. Open connections keep the
   * certificates that they started with.
   */
  readonly streams: StreamSettings;
  /** When the current certificate expires, in milliseconds since the epoch. Undefined without TLS. */
  notAfterMs(): number | undefined;
  /** If the fence has certificates, but forwards its app's TLS unread at `stage`, returns why. */
  whyUnread(stage: Stage): string | undefined;
}

/** `caFile` is empty if no CA is configured. */
type CertificateFiles = Pick<NonNullable<FenceConfig['tls']>, 'certFile' | 'keyFile' | 'caFile'>;

export interface Certificates {
  /** The certificate, the key, and the CA if there is one. */
  readonly contents: readonly Uint8Array[];
  readonly certificate: X509Certificate;
  readonly credentials: Credentials;
}

/** Reads the certificate files once. Rejects with a FileError when one cannot be used. */
export async function openCertificates(
  { streams, tls, mode }: Pick<FenceConfig, 'streams' | 'tls'> & Partial<Pick<FenceConfig, 'mode'>>,
  wallNow: () => number,
  onFault: (fault: Fault) => void,
  lastGood?: LastGoodFiles,
): Promise<FenceTls> {
  if (tls === undefined) {
    const check = () => Promise.resolve();
    const none = () => undefined;
    return { streams, notAfterMs: none, whyUnread: none, problem: none, check, start: () => {}, stop: () => {} };
  }
  const { clientAuth, verifyServer, serverName } = tls;
  const { value, checkIfModified, ...watched } = await watchCertificates(tls, wallNow, onFault, lastGood);
  const files = () => value().credentials;
  const mirror = new CredentialMirror({
    files,
    checkIfModified,
    verifiesServers: verifyServer !== 'none',
    wallNow,
    onFault,
  });
  const peers = new PeerHandshakes(() => mirror.inUse());
  const context = () => mirror.inUse().context;
  const dialsPeers = mode?.kind === 'transparent';
  return {
    ...watched,
    streams: { ...streams, tls: { context, clientAuth, verifyServer, serverName, mirror, peers, dialsPeers } },
    notAfterMs: () => notAfter(mirror.inUse().certificate),
    whyUnread(stage) {
      const why = mirror.whyUnread(stage === 'observe');
      return why && `${why}, so the fence cannot read the gossip. ${UNREAD_REMEDY}`;
    },
  };
}

/**
 * Watches the files. While the key does not match the certificate, the last valid pair stays in use. Rejects with a
 * FileError if there is no valid pair at startup.
 */
export function watchCertificates(
  tls: CertificateFiles,
  wallNow: () => number,
  onFault: (fault: Fault) => void,
  lastGood?: LastGoodFiles,
): Promise<WatchedFiles<Certificates>> {
  const { certFile, keyFile, caFile } = tls;
  const files = caFile === '' ? [certFile, keyFile] : [certFile, keyFile, caFile];
  return openWatchedFiles<Certificates>({
    setting: 'tls',
    files,
    lastGood,
    load: () => loadFiles(files, CERT_FILE_MAX_BYTES, (contents) => parseCertificates(contents, tls)),
    same: (a, b) => sameContents(a.contents, b.contents),
    onChange({ certificate }) {
      const message = `loaded new certificates, valid until ${new Date(notAfter(certificate)).toISOString()}`;
      onFault({ code: 'tls_files_changed', message });
    },
    // An expired certificate causes only a warning, because someone may be about to rotate it.
    fault: ({ certificate }) => ageProblem(certFile, certificate, wallNow()),
    broken: (why) => `still using the last valid certificate: ${why}`,
    onProblem(why) {
      if (why === undefined) onFault({ code: 'tls_files_good', message: 'the certificate files are valid again' });
      else onFault({ code: 'tls_files_bad', message: why });
    },
  });
}

function parseCertificates(
  contents: readonly Uint8Array[],
  { certFile, keyFile, caFile }: CertificateFiles,
): Certificates | string {
  const [cert, key, ca] = contents.map((bytes) => Buffer.from(bytes)) as [Buffer, Buffer, Buffer | undefined];
  const certificate = attempt(() => new X509Certificate(cert));
  if (certificate === undefined) return `${certFile}: it contains no PEM certificate`;
  const privateKey = attempt<KeyObject>(() => createPrivateKey(key));
  if (privateKey === undefined) return `${keyFile}: it contains no PEM private key, or the key needs a passphrase`;
  if (!certificate.checkPrivateKey(privateKey)) return `${keyFile}: it does not match the certificate in ${certFile}`;
  if (ca !== undefined && attempt(() => new X509Certificate(ca)) === undefined) {
    return `${caFile}: it contains no PEM certificate`;
  }
  const credentials = attempt(() => new Credentials(cert.toString(), key.toString(), ca?.toString()));
  if (credentials === undefined)
    return `${certFile}: it cannot be used for TLS with ${[keyFile, caFile].join(' and ')}`;
  return { contents, certificate, credentials };
}

/** The result of `make`, or undefined if it throws. OpenSSL's error is dropped because it may quote from the file. */
function attempt<T>(make: () => T): T | undefined {
  try {
    return make();
  } catch {
    return undefined;
  }
}

export function notAfter(certificate: X509Certificate): number {
  return Date.parse(certificate.validTo);
}

function ageProblem(file: string, certificate: X509Certificate, wallMs: number): string | undefined {
  const { validFrom, validTo } = certificate;
  const leftMs = notAfter(certificate) - wallMs;
  if (leftMs <= 0) return `${file}: the certificate has expired (${validTo})`;
  if (Date.parse(validFrom) > wallMs) return `${file}: the certificate is not valid yet (from ${validFrom})`;
  return leftMs < EXPIRY_WARNING_MS ? `${file}: the certificate expires soon (${validTo})` : undefined;
}
