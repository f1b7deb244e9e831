/**
 * Opens a connection to a member in the way memberlist does, and sends one message on it. The fence's own pings and
 * push/pulls use this.
 */
import { isIPv6, type Socket } from 'node:net';
import type { LabelMode } from '../../core/policy/stage.ts';
import { encodeAlertmanagerFrame } from '../../core/protocol/alertmanager.ts';
import { type Keyring, sealStream } from '../../core/protocol/encryption.ts';
import { encodeLabelHeader } from '../../core/protocol/label.ts';
import { DSKIT_STREAM } from '../../core/protocol/stream-header.ts';
import { keyOfRing } from '../../proxy/app.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import type { Network } from '../../proxy/network.ts';
import { FENCE_PROTOCOL } from '../../proxy/tls/opening.ts';
import type { TlsTermination } from '../../proxy/tls/route.ts';
import { dialTls } from '../../proxy/tls/tls-socket.ts';

const NO_BYTES = new Uint8Array(0);

/** The encryption version that every memberlist release has used since protocol 2 (memberlist security.go). */
export const ENCRYPTION_VERSION = 1;

export type MemberTransport = 'native' | 'dskit' | 'alertmanager';

export interface Seal {
  readonly keyring: Keyring;
  /** The associated data: the label's bytes, or none. */
  readonly aad: Uint8Array;
}

export interface MemberStreamOptions {
  readonly network: Network;
  readonly transport: MemberTransport;
  /** Undefined without TLS. */
  readonly tls: TlsTermination | undefined;
  /**
   * The source address for the connection. It applies only to peers in the same address family. If it is undefined, the
   * operating system chooses.
   */
  readonly localAddress: string | undefined;
}

/**
 * Encodes the plaintext message `plain` for a connection, without the transport's framing. The message is encrypted
 * with the keys in `seal`, which is undefined in a ring without encryption.
 */
export function streamBytes(
  plain: Uint8Array,
  label: Uint8Array,
  labelMode: LabelMode,
  seal: Seal | undefined,
): Uint8Array {
  const body =
    seal === undefined ? plain : sealStream(seal.keyring, plain, seal.aad, ENCRYPTION_VERSION, keyOfRing(seal.keyring));
  return Buffer.concat([labelMode === 'own' ? encodeLabelHeader(label) : NO_BYTES, body]);
}

/**
 * Dials the member and, once connected, sends `message`, which must come from `streamBytes`. The caller reads the
 * response and closes the socket.
 */
export function sendToMember(options: MemberStreamOptions, member: Endpoint, message: Uint8Array): Socket {
  const { transport } = options;
  const socket = dial(options, member);
  socket.once('connect', () => {
    if (transport === 'dskit') socket.write(Buffer.concat([Uint8Array.of(DSKIT_STREAM), message]));
    else if (transport === 'native') socket.write(message);
    else {
      // Alertmanager expects a header frame in a TLS record of its own (protocol/alertmanager.ts). So send the message
      // only after that frame has been written.
      const frame = encodeAlertmanagerFrame({ kind: 'stream', from: '', msg: NO_BYTES });
      socket.write(frame, () => socket.write(message));
    }
  });
  return socket;
}

function dial({ network, tls, localAddress }: MemberStreamOptions, { address, port }: Endpoint): Socket {
  const isOurs = localAddress !== undefined && isIPv6(localAddress) === isIPv6(address);
  const raw = network.connect({ address, port }, isOurs ? localAddress : undefined);
  if (tls === undefined) return raw;
  const sni = tls.serverName || tls.peers.serverName;
  const name = tls.verifyServer === 'name' ? sni || address : undefined;
  return dialTls(raw, tls, { sni, name, protocol: FENCE_PROTOCOL });
}
