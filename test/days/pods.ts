/**
 * Starts and ends the pods of members. They are named and replaced as a StatefulSet would do it, but placed from here, so that a twin and a replay have
 * theirs on the same nodes.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Cluster, NODES, type NodeNumber, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { MEMBERS_IMAGE } from '../kubernetes/rig/nodes/member-images.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import { type Api, isRunning, listPods, nodeOf, podsPath } from './api.ts';

const LAST_ADDRESS = '/run/ipam/pods/last_reserved_ip.0';

export interface Template {
  /** The name of the pods' namespace and Service, and the start of their own. */
  readonly group: string;
  readonly app: 'serf' | 'dskit';
  /** The group whose Service they dial. */
  readonly joins: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly ports: readonly { readonly name: string; readonly containerPort: number }[];
  readonly env: Readonly<Record<string, string>>;
}

export class Pods {
  readonly #cluster: Cluster;
  readonly #api: Api;
  /** While an address is being handed to a certain pod, no other pod may start. */
  #handover: Promise<unknown> = Promise.resolve();
  #starts: Promise<unknown> = Promise.resolve();

  constructor(cluster: Cluster, api: Api) {
    this.#cluster = cluster;
    this.#api = api;
  }

  async createGroup(name: string): Promise<void> {
    const spec = {
      clusterIP: 'None',
      publishNotReadyAddresses: true,
      selector: { group: name },
      ports: [{ port: 7946 }],
    };
    const path = `/api/v1/namespaces/${name}`;
    await this.#api('POST', '/api/v1/namespaces', { metadata: { name } });
    await this.#api('POST', `${path}/services`, { metadata: { name }, spec });
    await waitUntil(`${name} has its account`, () =>
      this.#api('GET', `${path}/serviceaccounts/default`).then(() => []),
    );
  }

  /** Every member finds the file in /secrets. */
  writeSecret(name: string, content: string): void {
    for (const node of NODES) {
      const folder = join(this.#cluster.folder(node, 'lib'), 'member-secrets');
      mkdirSync(folder, { recursive: true });
      writeFileSync(join(folder, name), content);
    }
  }

  get(group: string, index: number): Promise<KubernetesObject> {
    return this.#api('GET', `${podsPath(group)}/${group}-${index}`);
  }

  /** Even pods run on node 1, and odd ones on node 2. */
  start(template: Template, index: number): Promise<void> {
    const started = this.#handover.then(() => this.#create(template, index, index % 2 === 0 ? 1 : 2));
    this.#starts = Promise.allSettled([this.#starts, started]);
    return started;
  }

  /** Starts the first pod of a group at the address of a pod that has ended. */
  startAt(template: Template, former: KubernetesObject): Promise<void> {
    const [node, address] = [nodeOf(former), former.status.podIP];
    const onNode = (command: string) => this.#cluster.onNode(node, 'sh', '-c', command);
    const started = Promise.all([this.#handover, this.#starts]).then(async () => {
      const last = await onNode(`cat ${LAST_ADDRESS}`);
      await this.#cluster.chooseNextAddress(address);
      await this.#create(template, 0, node);
      await onNode(`printf ${last} >${LAST_ADDRESS}`);
    });
    this.#handover = Promise.allSettled([started]);
    return started;
  }

  /** Ends the pods with these numbers, or all, and waits until they are gone. */
  async end(group: string, indices?: readonly number[], graceS = 10): Promise<void> {
    const left = async () =>
      (await listPods(this.#api, group))
        .map(({ metadata }) => metadata.name as string)
        .filter((name) => indices?.some((index) => name === `${group}-${index}`) ?? true);
    for (const name of await left())
      await this.#api('DELETE', `${podsPath(group)}/${name}?gracePeriodSeconds=${graceS}`);
    await waitUntil(`pods of ${group} have ended`, left);
  }

  async #create(template: Template, index: number, node: NodeNumber): Promise<void> {
    const { group } = template;
    await this.#api('POST', podsPath(group), manifestOf(template, index, node));
    await waitUntil(`${group}-${index} runs`, async () => (isRunning(await this.get(group, index)) ? [] : ['not yet']));
  }
}

function manifestOf({ group, app, joins, labels, ports, env }: Template, index: number, node: NodeNumber): object {
  const folders = Object.entries({ logs: '/var/log/members', secrets: '/var/lib/member-secrets' });
  const container = {
    name: 'member',
    image: MEMBERS_IMAGE,
    command: ['/bin/member.sh', app, `${joins}.${joins}.svc.cluster.local`],
    env: [
      { name: 'POD_IP', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } },
      ...Object.entries(env).map(([name, value]) => ({ name, value })),
    ],
    ports,
    resources: { requests: { cpu: '50m' } },
    volumeMounts: folders.map(([name]) => ({ name, mountPath: `/${name}` })),
  };
  return {
    metadata: { name: `${group}-${index}`, labels: { ...labels, group } },
    spec: {
      nodeName: `node${node}`,
      automountServiceAccountToken: false,
      containers: [container],
      volumes: folders.map(([name, path]) => ({ name, hostPath: { path, type: 'DirectoryOrCreate' } })),
    },
  };
}
