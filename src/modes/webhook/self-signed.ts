/**
 * Creates a replica's certificate, which Node.js cannot do alone. scripts/build.mjs gives this module a bundle of its
 * own, so that no fence loads the X.509 library.
 */
import 'reflect-metadata';
import { KeyObject, webcrypto } from 'node:crypto';
import {
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from '@peculiar/x509';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const;

export interface CertificateRequest {
  /** A distinguished name, such as `O=example, CN=name`. */
  readonly subject: string;
  readonly dnsName: string;
  readonly notBefore: Date;
  readonly notAfter: Date;
}

/** Both are in PEM format. */
export interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

/** The certificate is not a CA, so a client that trusts it trusts nothing else. */
export async function createSelfSigned(request: CertificateRequest): Promise<KeyPair> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    name: request.subject,
    notBefore: request.notBefore,
    notAfter: request.notAfter,
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      new BasicConstraintsExtension(false, undefined, true),
      new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth]),
      new SubjectAlternativeNameExtension([{ type: 'dns', value: request.dnsName }]),
    ],
  });
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' });
  return { cert: certificate.toString('pem'), key: key.toString() };
}
