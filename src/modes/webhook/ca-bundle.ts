/**
 * Decides which certificates the API server trusts when it calls the webhook. No I/O.
 *
 * Each replica has its own certificate, whose subject names its pod. A replica adds only its own certificates to the
 * bundle, and never removes those of another live replica, so the replicas cannot undo each other's changes.
 */
import { X509Certificate } from 'node:crypto';
import type { Pod } from '../../inputs/kubernetes/pod.ts';

const ORGANIZATION = 'ringfence-webhook';
const OWN_SUBJECT = new RegExp(`^O=${ORGANIZATION}\nCN=(.+)$`);
const PEM_BLOCK = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

export interface BundleFacts {
  /** The caBundle of each entry of the MutatingWebhookConfiguration, in base64. */
  readonly bundles: readonly string[];
  /** The webhook's pods. They must be listed after the bundles were read, or a new replica would look deleted. */
  readonly replicas: readonly Pick<Pod, 'name' | 'running' | 'finished'>[];
  readonly ownPod: string;
  readonly ownCertificates: readonly X509Certificate[];
}

export function subjectOf(pod: string): string {
  return `O=${ORGANIZATION}, CN=${pod}`;
}

/** Returns the caBundle that every entry should have, in base64. */
export function desiredBundle({ bundles, replicas, ownPod, ownCertificates }: BundleFacts): string {
  const all = [...bundles.flatMap(parseBundle), ...ownCertificates];
  const podsWithCertificate = new Set(all.map(podOf));
  // During a switch from a Secret or from cert-manager, the old replicas serve a certificate that we did not create.
  const needsOtherIssuers = replicas.some(({ name, running }) => running && !podsWithCertificate.has(name));
  const isNeeded = (certificate: X509Certificate): boolean => {
    const pod = podOf(certificate);
    if (pod === undefined) return needsOtherIssuers;
    if (pod === ownPod) return ownCertificates.some(({ raw }) => raw.equals(certificate.raw));
    return replicas.some(({ name, finished }) => name === pod && !finished);
  };
  const blocks = new Set(all.filter(isNeeded).map(String));
  return Buffer.from([...blocks].join('')).toString('base64');
}

function podOf({ subject }: X509Certificate): string | undefined {
  return OWN_SUBJECT.exec(subject)?.[1];
}

/** Skips anything that is not a certificate, as the API server does. */
function parseBundle(bundle: string): X509Certificate[] {
  const blocks = Buffer.from(bundle, 'base64').toString().match(PEM_BLOCK) ?? [];
  return blocks.flatMap((block) => {
    try {
      return [new X509Certificate(block)];
    } catch {
      return [];
    }
  });
}
