/**
 * Decides from the sockets that listen on the gossip port whether the app is running, and whether it bypasses its
 * fence. The nftables rules recognise outbound gossip by uid, so they miss the gossip of an app that runs as another
 * user than they expect. No I/O.
 */
import { isLoopback } from '../addresses.ts';
import type { Listener } from './listeners.ts';
import type { TransparentOptions } from './options.ts';

type Users = Pick<TransparentOptions, 'uid' | 'appUid'>;
type Socket = Pick<Listener, 'uid' | 'address'>;

export interface AppListeners {
  /**
   * - `fenced`: the app listens as a user whose outbound gossip is intercepted.
   * - `unfenced`: the app listens as another user.
   * - `unconfirmed`: a program listens as another user, but no gossip shows yet that it is the app.
   */
  readonly app: 'fenced' | 'unfenced' | 'unconfirmed' | 'absent';
  /** The uid of the `unfenced` or `unconfirmed` listener. */
  readonly wrongUid: number | undefined;
  /**
   * Whether the app bypasses the fence. This and `wrongUid` stay set while that app is down, because a restart alone
   * fixes nothing, and the ring must not advance in the meantime.
   */
  readonly isBypassed: boolean;
  /**
   * The sockets that last listened beside the app, such as docker-proxy's on another address. They belong to other
   * programs, and must not be mistaken for the app while it restarts.
   */
  readonly others: readonly Socket[];
}

export const NO_LISTENERS: AppListeners = { app: 'absent', wrongUid: undefined, isBypassed: false, others: [] };

export interface ListenerFacts extends Users {
  readonly sockets: readonly Socket[];
  /** Whether the fence has exchanged gossip with a local program on this port. */
  readonly hasGossiped: boolean;
}

/** Evaluates the port's current listeners. `before` is the previous result. */
export function evaluateListeners(facts: ListenerFacts, before: AppListeners): AppListeners {
  const isIntercepted = ({ uid }: Socket): boolean => uid !== facts.uid && uid === (facts.appUid ?? uid);
  const isOtherProgram = (socket: Socket): boolean =>
    before.others.some(({ uid, address }) => uid === socket.uid && address === socket.address);
  // No peer can reach a socket on loopback, so such a socket neither proves a bypass nor ends one.
  const exposed = facts.sockets.filter(({ address }) => !isLoopback(address));
  if (exposed.some(isIntercepted))
    return { ...NO_LISTENERS, app: 'fenced', others: exposed.filter((socket) => !isIntercepted(socket)) };
  const suspect = exposed.find((socket) => !isOtherProgram(socket));
  if (suspect !== undefined) {
    const isBypassed = before.isBypassed || facts.hasGossiped;
    return { app: isBypassed ? 'unfenced' : 'unconfirmed', wrongUid: suspect.uid, isBypassed, others: before.others };
  }
  const app = facts.sockets.some(isIntercepted) ? 'fenced' : 'absent';
  return { ...before, app, wrongUid: before.isBypassed ? before.wrongUid : undefined };
}

/** Describes a listener's wrong user, and the fix. `name` is the name of the user `wrongUid`, if it is known. */
export function wrongUserText(
  wrongUid: number,
  name: string | undefined,
  { port, uid, appUid }: Users & Pick<TransparentOptions, 'port'>,
): string {
  const listener = `the program that listens on TCP port ${port}`;
  if (wrongUid === uid)
    return `${listener} has the fence's own uid ${uid}, so the nftables rules do not intercept its traffic: run the app under another uid`;
  const user = name === undefined ? `uid ${wrongUid}` : `uid ${wrongUid} (${name})`;
  return `${listener} has ${user}, but the nftables rules intercept the connections of uid ${appUid}: set transparent.host.user to that program's user`;
}
