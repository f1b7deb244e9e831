/** Pods and reviews for the webhook's tests. */

export const INJECT = 'ringfence.dev/inject';
export const SKIPPED = 'ringfence.dev/skipped';
export const MEMBER_LABELS = { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': 'tempo' };

/** Pod Security admits it at every level. */
export const APP = {
  name: 'app',
  image: 'registry.example/app:1',
  ports: [{ name: 'http-memberlist', containerPort: 7946 }],
  securityContext: {
    runAsNonRoot: true,
    allowPrivilegeEscalation: false,
    capabilities: { drop: ['ALL'] },
    seccompProfile: { type: 'RuntimeDefault' },
  },
};

export function member(annotations?: object, spec: object = {}, labels: object = MEMBER_LABELS) {
  return {
    metadata: { generateName: 'tempo-', labels, ...(annotations && { annotations }) },
    spec: { containers: [APP], ...spec },
  };
}

/** The body that the API server sends for a new pod in the namespace `traces`. */
export function reviewOf(object: unknown, changes: object = {}): string {
  const kind = { group: '', version: 'v1', kind: 'Pod' };
  const request = { uid: 'review-1', kind, operation: 'CREATE', namespace: 'traces', object, ...changes };
  return JSON.stringify({ apiVersion: 'admission.k8s.io/v1', kind: 'AdmissionReview', request });
}
