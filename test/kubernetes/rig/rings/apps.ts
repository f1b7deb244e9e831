/** The apps that run in pods, behind one interface. Neither sets a cluster label. */
import { instances, RING_KEY, startKv } from '../../../interop/kv-peers.ts';
import type { Family } from '../../../interop/members.ts';
import { startAgent } from '../../../interop/serf-agents.ts';
import type { Host, Lab } from '../../../lab/lab.ts';
import type { LabProcess } from '../../../lab/process.ts';

/** A member that is called as its host is. */
export interface App {
  readonly endpoint: string;
  readonly process: LabProcess;
  /** Whether a push/pull with the other one succeeded. */
  join(other: App): Promise<boolean>;
  /** The members that it has not given up. */
  alive(): Promise<readonly string[]>;
  /** Everybody of whom it has heard: a merge shows here long after. */
  known(): Promise<readonly string[]>;
  /** Gives the ring something to gossip about. */
  publish(news: string): Promise<void>;
  hasHeard(news: string): Promise<boolean>;
  leave(): Promise<void>;
}

export const APPS = { serf: startSerf, dskit: startDskit } as const;

async function startSerf(lab: Lab, host: Host, family: Family): Promise<App> {
  const agent = await startAgent(lab, host, family);
  const process = agent.process();
  return {
    endpoint: agent.endpoint,
    process,
    join: async ({ endpoint }) => (await host.run('serf', ['join', endpoint])).ok,
    alive: async () => Object.entries(await agent.members()).flatMap(([name, is]) => (is === 'alive' ? name : [])),
    known: async () => Object.keys(await agent.members()),
    async publish(news) {
      const { ok, output } = await host.run('serf', ['event', '-coalesce=false', news]);
      if (!ok) throw new Error(`${host.name}: ${output}`);
    },
    hasHeard: async (news) => process.lines().some((line) => line.endsWith(`user-event: ${news}`)),
    leave: agent.leave,
  };
}

async function startDskit(lab: Lab, host: Host, family: Family): Promise<App> {
  const peer = await startKv(lab, host, { family, label: '', skipCheck: false });
  const register = async (key: string) => {
    const { ok, error } = await peer.command(`cas ${key} ${host.name}`);
    if (!ok) throw new Error(`${host.name}: ${error}`);
  };
  await register(RING_KEY);
  return {
    endpoint: peer.endpoint,
    process: peer.process,
    join: async ({ endpoint }) => (await peer.command(`join ${endpoint}`)).ok,
    alive: peer.members,
    known: async () => [...(await peer.members()), ...(await instances(peer))],
    publish: register,
    hasHeard: async (news) => (await instances(peer, news)).length > 0,
    async leave() {
      await peer.command('quit');
      await peer.process.exited();
    },
  };
}
