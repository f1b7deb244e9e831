/** The images that members run on real nodes, made of this machine's programs, because the nodes can pull nothing. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { buildAlertmanagerServer, buildClients, buildDskitPod } from '../../../interop/build.ts';
import { buildah } from '../image.ts';
import type { Cluster } from './cluster.ts';

export const MEMBERS_IMAGE = 'localhost/members:1';
export const SERVING_IMAGE = 'localhost/serving:1';
/** The public image that docs/tutorial.yaml names. */
export const ALERTMANAGER_IMAGE = 'prom/alertmanager:v0.25.0';
/** Debian's Alertmanager reads its default templates here. */
const TEMPLATES = '/usr/share/prometheus/alertmanager';

/** Serf and the dskit member. */
export async function loadMembersImage(cluster: Cluster): Promise<void> {
  await load(cluster, MEMBERS_IMAGE, { serf: await where(cluster, 'serf'), 'dskit-pod': await buildDskitPod() });
}

/** The dskit member, a current Alertmanager, and the clients of both. */
export async function loadServingImage(cluster: Cluster): Promise<void> {
  await load(cluster, SERVING_IMAGE, {
    'dskit-pod': await buildDskitPod(),
    alertmanager: await buildAlertmanagerServer(),
    clients: await buildClients(),
  });
}

/** Debian's Alertmanager, under the name and with the paths of the public image. */
export async function loadAlertmanagerImage(cluster: Cluster): Promise<void> {
  const programs = {
    alertmanager: await where(cluster, 'prometheus-alertmanager'),
    amtool: await where(cluster, 'amtool'),
  };
  await load(cluster, ALERTMANAGER_IMAGE, programs, (container) => {
    copy(container, TEMPLATES, TEMPLATES);
    copy(container, join(import.meta.dirname, 'alertmanager.yml'), '/etc/alertmanager/alertmanager.yml');
    buildah('config', '--entrypoint', '["/bin/alertmanager"]', container);
  });
}

/** The image has the programs, by their names in /bin, and a shell with member.sh. */
async function load(
  cluster: Cluster,
  name: string,
  programs: Readonly<Record<string, string>>,
  complete?: (container: string) => void,
): Promise<void> {
  const busybox = await where(cluster, 'busybox');
  const all = { ...programs, sh: busybox, head: busybox };
  const container = buildah('from', 'scratch');
  for (const [program, path] of Object.entries(all)) copy(container, path, `/bin/${program}`);
  for (const library of librariesOf(Object.values(all))) copy(container, library, library);
  copy(container, join(import.meta.dirname, 'member.sh'), '/bin/member.sh');
  complete?.(container);
  const image = buildah('commit', '--quiet', '--rm', container);
  await cluster.load(image, name).finally(() => buildah('rmi', image));
}

const copy = (container: string, from: string, to: string): string => buildah('copy', '--quiet', container, from, to);

const where = async (cluster: Cluster, program: string): Promise<string> =>
  (await cluster.run('sh', '-c', `command -v ${program}`)).trim();

function librariesOf(programs: readonly string[]): ReadonlySet<string> {
  // ldd fails for a program that needs none.
  const text = execFileSync('sh', ['-c', 'ldd "$@" 2>/dev/null || true', 'sh', ...programs], { encoding: 'utf8' });
  return new Set(text.match(/\/\S+(?= \(0x)/g));
}
