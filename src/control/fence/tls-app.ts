/** Fetches the certificate that the app serves, so that the fence can use credentials that the app trusts. */
import type { X509Certificate } from 'node:crypto';
import type { SecureContext } from 'node:tls';
import { encodeLabelHeader } from '../../core/protocol/label.ts';
import { DSKIT_STREAM } from '../../core/protocol/stream-header.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import type { TlsApp } from '../../proxy/tls/credential-mirror.ts';
import { chainOf, dialTls } from '../../proxy/tls/tls-socket.ts';
import { responseTimeout } from '../probe/ping-results.ts';
import { type ConnectionParts, sendToApp } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

/** The app's connections wait for the handshake, and dskit gives up on a packet after 2 s. */
const HANDSHAKE_WAIT_MS = 1_000;
const NO_BYTES = new Uint8Array(0);

type Parts = ConnectionParts & Pick<FenceParts, 'path'>;

export function createTlsApp(parts: Parts): TlsApp {
  return {
    chain(context, peer) {
      const contact = { address: peer, transport: 'native' } as const;
      return sendToApp(parts, contact, (_options, app) => fetchChain(parts, context, app)).catch(() => undefined);
    },
    async runId() {
      await parts.path.checkApp?.().catch(() => undefined);
      return parts.path.appListenerId?.();
    },
  };
}

/**
 * Returns the bytes to send after the handshake. dskit logs a warning for a connection without any, but not for a
 * stream without a message. A stream with the wrong cluster label is logged as an error, so the label must be known.
 */
function emptyStream({ tls, labels, context }: Parts): Uint8Array {
  const { takes, learnsLabel, appLabel = context.label } = labels.current;
  const isLabelKnown = learnsLabel !== true || labels.learned !== undefined;
  if (!isLabelKnown || tls.streams.transport !== 'dskit') return NO_BYTES;
  return Buffer.concat([Uint8Array.of(DSKIT_STREAM), takes === 'own' ? encodeLabelHeader(appLabel) : NO_BYTES]);
}

function fetchChain(
  parts: Parts,
  context: SecureContext,
  app: Endpoint,
): Promise<readonly X509Certificate[] | undefined> {
  const { network, clock } = parts.env;
  const raw = network.connect(app);
  const terms = { context: () => context, clientAuth: false, verifyServer: 'none', serverName: '' } as const;
  const tls = dialTls(raw, terms, { sni: '', name: undefined });
  return new Promise((resolve) => {
    let isConnected = false;
    raw.once('connect', () => {
      isConnected = true;
    });
    const cancel = responseTimeout(clock, HANDSHAKE_WAIT_MS, () => {
      resolve(undefined);
      tls.destroy();
    });
    tls.once('connect', () => {
      resolve(chainOf(tls));
      tls.resume().end(emptyStream(parts));
    });
    tls.on('error', () => resolve(isConnected ? [] : undefined));
    tls.once('close', cancel);
  });
}
