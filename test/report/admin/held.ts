/** A sidecar and a gateway at `accept` that were away, and that miss the marks of the member prod-1. */
import type { Test } from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { Absences } from '../../../src/proxy/contract.ts';
import { startAdmin } from '../../../src/report/admin/server.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { gatewayState, podState } from './gateway-state.ts';
import { processOf } from './helpers.ts';
import { fedFence } from './overview/fed-fence.ts';

export interface Held extends Partial<Absences> {
  /** How long ago the last absence ended. */
  readonly agoMs?: number;
  readonly unmarked?: readonly number[];
}

/** The page tells how long ago something was by the real clock. */
const NOW_MS = Date.now();

function heldFence(name: string, app: number, members: number, { agoMs = 40_000, unmarked = [1], ...away }: Held) {
  const fence = fedFence({ stage: 'accept', members, app, unmarked });
  fence.pass(NOW_MS - fence.context.now());
  const absences = { count: 1, endMs: NOW_MS - agoMs, ms: 0, passed: 1_204, dropped: 17, ...away };
  return changed(fence, { config: { name }, path: { absences: () => absences } });
}

export function heldSidecar(held: Held): ProcessState {
  return processOf(heldFence('traces', 0, 5, held));
}

export function heldGateway(held: Held): ProcessState {
  const fences: FenceState[] = Array.from({ length: 60 }, (_, i) =>
    heldFence(`default/prod-${i}`, i, 60, { ...held, passed: 100 + i }),
  );
  const pods = () => fences.map(({ config: { name, cluster } }) => podState({ name, rings: [cluster] }));
  return { ...processOf(...fences), gateway: gatewayState({ pods }) };
}

/** Resolves with the URL of the admin API. */
export async function serve(t: Pick<Test, 'teardown'>, state: ProcessState): Promise<string> {
  const admin = await startAdmin(state, { address: { address: '127.0.0.1', port: 0 }, writeToken: '' });
  t.teardown(admin.stop);
  return `http://127.0.0.1:${admin.address.port}/`;
}
