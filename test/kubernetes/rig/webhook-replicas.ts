/** Stands for the kubelet and kube-proxy of the chart's webhook: runs its container's arguments with its files and its account, behind its Service. */
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import type { Test } from 'tap';
import { DIST } from '../../commands/cli/fence-process.ts';
import { type LabProcess, startProcess } from '../../lab/process.ts';
import { until } from '../../netns/transparent-kit.ts';
import type { ApiServer } from './api-server.ts';
import type { KubernetesObject } from './tools.ts';

export interface Replica extends LabProcess {
  /** Takes it out of the Service, stops it, and deletes its pod. */
  remove(): Promise<void>;
}

export interface Replicas {
  /** Starts one from the Deployment as it is now. Once it is ready, it gets its share of the Service's new connections. */
  start(entry?: string): Promise<Replica>;
  /** Brings the files of the volumes up to date; `only`: just the file of that name. */
  syncFiles(only?: string): Promise<void>;
  /** Cuts the API server's connections, so that it must shake hands again. */
  disconnect(): void;
}

/** `folder` stands for /run in the containers. */
export async function openReplicas(
  t: Test,
  server: ApiServer,
  folder: string,
  namespace = 'ringfence',
): Promise<Replicas> {
  const core = `/api/v1/namespaces/${namespace}`;
  const get = (path: string): Promise<KubernetesObject> => server.call('GET', path);
  const template = async () =>
    (await get(`/apis/apps/v1/namespaces/${namespace}/deployments/ringfence-webhook`)).spec.template;
  const write = (mountPath: string, name: string, content: string | Buffer) => {
    const directory = join(folder, mountPath.replace(/^\/run\//, ''));
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, name), content);
  };
  const syncFiles = async (only?: string) => {
    const { volumes, containers } = (await template()).spec;
    for (const { name, mountPath } of containers[0].volumeMounts ?? []) {
      const { secret, configMap } = volumes.find((one: KubernetesObject) => one.name === name);
      const { data } = await get(
        secret ? `${core}/secrets/${secret.secretName}` : `${core}/configmaps/${configMap.name}`,
      );
      for (const [file, text] of Object.entries<string>(data)) {
        if (file === (only ?? file)) write(mountPath, file, Buffer.from(text, secret ? 'base64' : 'utf8'));
      }
    }
  };

  const {
    clusterIP,
    ports: [servicePort],
  } = (await get(`${core}/services/ringfence-webhook`)).spec;
  const proxy = await startProxy(t, clusterIP, servicePort.port);
  let started = 0;
  const start = async (entry: string = DIST): Promise<Replica> => {
    const number = ++started;
    // The ReplicaSet's own pods stay Pending, and a rollout would never get past them.
    const { metadata, spec } = await template();
    const podPath = `${core}/pods/replica-${number}`;
    const pod: KubernetesObject = await server.call('POST', `${core}/pods`, {
      metadata: { ...metadata, name: `replica-${number}` },
      spec,
    });
    await server.call('PATCH', `${podPath}/status`, { status: { phase: 'Running' } });
    const { serviceAccountName, containers } = spec;
    const [{ args, ports, readinessProbe }] = containers;
    const portOf = (name: string): number => ports.find((one: KubernetesObject) => one.name === name).containerPort;
    const account: KubernetesObject = await server.call(
      'POST',
      `${core}/serviceaccounts/${serviceAccountName}/token`,
      {},
    );
    write('/run/secrets/kubernetes.io/serviceaccount', 'token', account.status.token);
    write('/run/secrets/kubernetes.io/serviceaccount', 'ca.crt', readFileSync(server.settings.caFile ?? ''));
    await syncFiles();
    // A loopback address stands for the pod's own network.
    const host = `127.78.${process.pid % 256}.${number}`;
    const command = [process.execPath, entry, ...args.map((arg: string) => arg.replace('[::]', host))];
    const mounted = ['unshare', '--mount', 'sh', '-ec', 'mount --no-mtab --bind "$0" /run; exec "$@"', folder];
    const { hostname, port } = new URL(server.settings.server);
    const env = {
      ...variablesOf(pod),
      PATH: process.env['PATH'],
      KUBERNETES_SERVICE_HOST: hostname,
      KUBERNETES_SERVICE_PORT: port,
    };
    const replica = startProcess('setpriv', ['--pdeathsig', 'KILL', ...mounted, ...command], env);
    t.teardown(() => replica.kill());
    await replica.waitFor(/webhook is listening on/);
    const probe = `http://${host}:${portOf(readinessProbe.httpGet.port)}${readinessProbe.httpGet.path}`;
    await until('a ready replica', async () => (await fetch(probe)).ok);
    const target = { host, port: portOf(servicePort.targetPort) };
    proxy.targets.add(target);
    void replica.exited().then(() => proxy.targets.delete(target));
    const remove = async () => {
      proxy.targets.delete(target);
      await replica.kill('SIGTERM');
      await server.call('DELETE', podPath);
    };
    return Object.assign(replica, { remove });
  };
  return { start, syncFiles, disconnect: proxy.disconnect };
}

/** Resolves the downward API and `$(NAME)`, as the kubelet does. */
function variablesOf({ metadata, spec }: KubernetesObject): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const { name, value, valueFrom } of spec.containers[0].env) {
    const [, field = '', key] = /^metadata\.(\w+)(?:\['(.*)'\])?$/.exec(valueFrom?.fieldRef.fieldPath) ?? [];
    const expanded = value?.replaceAll(/\$\((\w+)\)/g, (_: string, other: string) => variables[other]);
    variables[name] = expanded ?? (key === undefined ? metadata[field] : metadata[field][key]);
  }
  return variables;
}

async function startProxy(t: Test, host: string, port: number) {
  const cuts: (() => void)[] = [];
  const proxy = {
    targets: new Set<{ host: string; port: number }>(),
    disconnect() {
      for (const cut of cuts.splice(0)) cut();
    },
  };
  let connections = 0;
  const listener = createServer((client) => {
    const target = [...proxy.targets][connections++ % proxy.targets.size];
    if (target === undefined) return void client.destroy();
    const replica = connect(target);
    const cut = () => {
      client.destroy();
      replica.destroy();
    };
    cuts.push(cut);
    client.on('error', cut).pipe(replica.on('error', cut)).pipe(client);
  });
  await once(listener.listen(port, host), 'listening');
  t.teardown(() => {
    proxy.disconnect();
    listener.close();
  });
  return proxy;
}
