/** The handover in `ringfence status`, in a ring of three sidecars. */
import t, { type Test } from 'tap';
import type { FenceState } from '../../../../src/control/fence/state.ts';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import { changed } from '../../../control/fence/state-kit.ts';
import { lacks, matches } from '../../../matches.ts';
import { processOf } from '../../../report/admin/helpers.ts';
import { fedFence } from '../../../report/admin/overview/fed-fence.ts';
import { RING } from '../../../report/findings/scenes.ts';
import { type Finished, freePort, ringfence } from '../fence-process.ts';

const addressOf = (member: number): string => `127.0.0.${member + 1}`;

function sidecar(app: number, appLabel: string): FenceState {
  const fed = fedFence({ app, addressOf, settings: { admit: { cidrs: ['127.0.0.0/24'] } } });
  fed.pass(60_000);
  const fence = changed(fed, { config: { learnedModes: ['sends', 'takes', 'wire'] } });
  return {
    ...fence,
    app: { learned: { label: Buffer.from(appLabel), wire: 'own' } },
    appLabel: { verifiesLabel: () => appLabel !== '' || undefined },
    unstoppedPeers: { addresses: () => [] },
  };
}

/** Starts a sidecar for each label. Returns a function that runs `status` at the first one. */
async function sidecars(t: Test, ...appLabels: string[]): Promise<(...flags: string[]) => Promise<Finished>> {
  const port = await freePort();
  for (const [index, label] of appLabels.entries()) {
    const address = { address: addressOf(index), port };
    t.teardown((await startAdmin(processOf(sidecar(index, label)), { address, writeToken: '' })).stop);
  }
  return (...flags) => ringfence(['status', '--exit-code', '--admin', `http://127.0.0.1:${port}`, ...flags]);
}

t.test('--fleet offers the label, and counts the members that have it', async (t) => {
  const offer = await (await sidecars(t, '', '', ''))('--fleet');
  matches(t, offer, { code: 0, stdout: /^ {2}handover {2}Optional: .*a proxy beside every member/ms });
  const status = await sidecars(t, '', RING, RING);
  for (const flags of [['--fleet'], ['--fleet', '--verbose']]) {
    matches(t, await status(...flags), { code: 0, stdout: /verified by 2 of 3 members.*not set yet in prod-0\./s });
  }
});

t.test('only --fleet, with a response from every sidecar, says that the fences are removable', async (t) => {
  const status = await sidecars(t, RING, RING, RING);
  matches(t, await status('--fleet'), { code: 0, stdout: /handover {2}The ring no longer needs its fences/ });
  matches(t, JSON.parse((await status('--fleet', '--json')).stdout).rings[0].labelHandover, { state: 'removable' });
  for (const flags of [[], ['--verbose']]) matches(t, await status(...flags), { stdout: /handover +Add --fleet/ });
  const { stdout } = await (await sidecars(t, RING, RING))('--fleet');
  matches(t, stdout, /No report for prod-2\./);
  lacks(t, stdout, /no longer needs/);
});
