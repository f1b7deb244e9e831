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

export interface Replicas {
  /** Starts one from the Deployment as it is now. Once it is ready, it gets the Service's new connections. */
  start(): Promise<LabProcess>;
  /** Brings the files of the volumes up to date; `only`: just the file of that name. */
  syncFiles(only?: string): Promise<void>;
  /** Cuts the API server's connections, so that it must shake hands again. */
  disconnect(): void;
}

/** `folder` stands for /run in the containers. */
export async function openReplicas(t: Test, server: ApiServer, folder: string): Promise<Replicas> {
  const core = '/api/v1/namespaces/ringfence';
  const get = (path: string): Promise<KubernetesObject> => server.call('GET', path);
  const podSpec = async () =>
    (await get('/apis/apps/v1/namespaces/ringfence/deployments/ringfence-webhook')).spec.template.spec;
  const write = (mountPath: string, name: string, content: string | Buffer) => {
    const directory = join(folder, mountPath.replace(/^\/run\//, ''));
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, name), content);
  };
  const syncFiles = async (only?: string) => {
    const { volumes, containers } = await podSpec();
    for (const { name, mountPath } of containers[0].volumeMounts) {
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
  const start = async () => {
    const { serviceAccountName, containers } = await podSpec();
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
    const host = `127.78.${process.pid % 256}.${++started}`;
    const command = [process.execPath, DIST, ...args.map((arg: string) => arg.replace('[::]', host))];
    const mounted = ['unshare', '--mount', 'sh', '-ec', 'mount --no-mtab --bind "$0" /run; exec "$@"', folder];
    const { hostname, port } = new URL(server.settings.server);
    const env = { PATH: process.env['PATH'], KUBERNETES_SERVICE_HOST: hostname, KUBERNETES_SERVICE_PORT: port };
    const replica = startProcess('setpriv', ['--pdeathsig', 'KILL', ...mounted, ...command], env);
    t.teardown(() => replica.kill());
    await replica.waitFor(/webhook is listening on/);
    const probe = `http://${host}:${portOf(readinessProbe.httpGet.port)}${readinessProbe.httpGet.path}`;
    await until('a ready replica', async () => (await fetch(probe)).ok);
    proxy.target = { host, port: portOf(servicePort.targetPort) };
    return replica;
  };
  return { start, syncFiles, disconnect: proxy.disconnect };
}

async function startProxy(t: Test, host: string, port: number) {
  const cuts: (() => void)[] = [];
  const proxy = {
    target: undefined as { host: string; port: number } | undefined,
    disconnect() {
      for (const cut of cuts.splice(0)) cut();
    },
  };
  const listener = createServer((client) => {
    if (proxy.target === undefined) return void client.destroy();
    const replica = connect(proxy.target);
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
