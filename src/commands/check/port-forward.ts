/** Reaches a pod's port through `kubectl port-forward`, for clusters where the API server's proxy cannot. */

import { once } from 'node:events';
import { get as httpGet, type IncomingMessage } from 'node:http';
import { get as httpsGet } from 'node:https';
import type { Clock } from '../../base/process/clock.ts';
import { readUpTo } from '../../base/process/files.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { PageLimits } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { withDeadline } from './deadline.ts';
import { spawnKubectl } from './kubectl.ts';
import type { KubectlStderr } from './kubectl-stderr.ts';
import type { Target } from './target.ts';

const LOOPBACK = '127.0.0.1';

/** The timeout for kubectl to open a port-forward. */
const START_MAX_MS = 10_000;

/** How much of kubectl's standard output is kept, and how much of its error message is shown. */
const OUTPUT_MAX_CHARS = 4_096;
const ERROR_MAX_CHARS = 200;

export interface Tunnel {
  /** Rejects with an ApiError, which includes the status if the app returned one other than 200. */
  page(path: string, isTls: boolean, limits: PageLimits, deadline: AbortSignal): Promise<string>;
  close(): void;
}

export interface PortForwarder {
  /**
   * Rejects with an ApiError. The error message omits the pod's name, so that pods with the same error can be grouped.
   */
  open(pod: Pod, port: number, deadline: AbortSignal): Promise<Tunnel>;
}

export interface PortForward {
  readonly localPort: number;
  /** Resolves with the reason when kubectl exits. */
  readonly closed: Promise<string>;
  close(): void;
}

export interface PortForwardRequest {
  readonly pod: Pod;
  readonly port: number;
  readonly localPort?: number | undefined;
}

/** The user's RBAC permissions do not allow a port-forward. */
export class PortForwardForbidden extends ApiError {
  readonly permission: string;
  constructor(permission: string) {
    super(`you lack the RBAC permission ${permission}`);
    this.permission = permission;
  }
}

/** By default kubectl chooses a free local port, so that no other program's port is mistaken for the pod's. */
export function portForwardArgs({ namespace, name }: Pod, port: number, localPort?: number): readonly string[] {
  return ['port-forward', '--address', LOOPBACK, '-n', namespace, `pod/${name}`, `${localPort ?? ''}:${port}`];
}

export function kubectlForwarder(target: Target, clock: Clock): PortForwarder {
  return {
    async open(pod, port, deadline) {
      const { localPort, close } = await startPortForward(target, { pod, port }, clock, deadline);
      return {
        page: (path, isTls, { maxMs, maxBytes }, outer) =>
          withDeadline(clock, maxMs, (signal) => fetchPage({ localPort, path, isTls, maxBytes, signal }), outer),
        close,
      };
    },
  };
}

/** Resolves once kubectl listens. Rejects with an ApiError. */
export async function startPortForward(
  target: Target,
  { pod, port, localPort }: PortForwardRequest,
  clock: Clock,
  deadline?: AbortSignal,
): Promise<PortForward> {
  const { child, stderr } = spawnKubectl(target, portForwardArgs(pod, port, localPort));
  const close = () => void child.kill();
  const failure = new Promise<ApiError>((resolve) => {
    child.on('error', ({ message }) => resolve(new ApiError(message)));
    child.on('close', () => resolve(explain(stderr, pod)));
  });
  const started = (signal: AbortSignal) =>
    new Promise<number>((resolve, reject) => {
      let output = '';
      child.stdout?.on('data', (chunk: Buffer) => {
        output = `${output}${chunk}`.slice(0, OUTPUT_MAX_CHARS);
        const [, listening] = /^Forwarding from 127\.0\.0\.1:(\d+) ->/m.exec(output) ?? [];
        if (listening !== undefined) resolve(Number(listening));
      });
      void failure.then(reject);
      if (signal.aborted) reject(signal.reason);
      signal.addEventListener('abort', () => reject(signal.reason));
    });
  try {
    return {
      localPort: await withDeadline(clock, START_MAX_MS, started, deadline),
      closed: failure.then(({ message }) => message),
      close,
    };
  } catch (error) {
    close();
    throw error;
  }
}

function explain(stderr: KubectlStderr, pod: Pod): ApiError {
  if (/is forbidden/i.test(stderr.text()))
    return new PortForwardForbidden(stderr.missingPermission() ?? 'create on pods/portforward');
  const error = stderr.error().replaceAll('"', "'").replaceAll(pod.name, 'POD').slice(0, ERROR_MAX_CHARS);
  return new ApiError(stderr.proxyAdvice('pods/portforward') ?? escapeText(error));
}

interface PageRequest {
  readonly localPort: number;
  readonly path: string;
  readonly isTls: boolean;
  readonly maxBytes: number;
  readonly signal: AbortSignal;
}

async function fetchPage({ localPort, path, isTls, maxBytes, signal }: PageRequest): Promise<string> {
  const headers = { accept: 'application/json' };
  const options = { host: LOOPBACK, port: localPort, path, signal, agent: false, headers };
  // Skip certificate verification, as the API server's proxy also does for pods. The request carries no credentials.
  const request = isTls ? httpsGet({ ...options, rejectUnauthorized: false }) : httpGet(options);
  // Ignore errors on the request. An error that occurs after the headers also aborts the response body, and the code
  // that reads the body reports it.
  request.on('error', () => {});
  try {
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    // Read the body even for an error status, because kubectl may terminate the port-forward if a connection is reset.
    const body = await readUpTo(response, maxBytes);
    if (body === undefined) throw new ApiError('the page is too large', { exceededBytes: maxBytes });
    const { statusCode: status = 0 } = response;
    if (status !== 200) throw new ApiError(`the app returned HTTP ${status}`, { status });
    return body.toString();
  } catch (cause) {
    throw cause instanceof ApiError ? cause : new ApiError('the app did not respond', { cause });
  } finally {
    request.destroy();
  }
}
