/** What the tests of findings with real members share. */
import type { Test } from 'tap';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { createLab, type Host } from '../lab/lab.ts';

export const BOUND_MS = 240_000;
export const HEALTHY = 'isolated';

export function stand(t: Test, name: string, size: number) {
  const [lab, dist] = [createLab({ name }), copyDist()];
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = Array.from({ length: size }, (_, i) => lab.addHost(`pod-${i}`)) as [Host, Host, Host, ...Host[]];
  const admit = { cidrs: hosts.map(({ ipv4 }) => ipv4) };
  const sidecar = (host: Host, port: number) =>
    startFence(host, dist, {
      admin: { address: '0.0.0.0:9746' },
      fences: [{ name: 'ring', cluster: 'red', stage: 'observe', transparent: { port }, admit }],
    });
  return { lab, dist, hosts, sidecar };
}

/** Waits until the headline has the code. Resolves with its sentences. */
export async function headline(t: Test, fence: Pick<Fence, 'get'>, wanted: string): Promise<string> {
  const startMs = Date.now();
  for (;;) {
    const { code, head, text } = ((await fence.get('/api/v1/overview')) as Overview).verdict;
    const said = `${wanted} after ${Math.round((Date.now() - startMs) / 1_000)} s: ${head}. ${text}`;
    if (Date.now() - startMs > BOUND_MS) throw new Error(`no ${said}`);
    if (code === wanted) {
      t.comment(`NOTE: ${said}`);
      return `${head}. ${text}`;
    }
    await new Promise((resolve) => setTimeout(resolve, 2_000));
  }
}
