/** Sidecars and gateways give the same answers in their metrics. */
import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { withLabelOf } from '../../../src/modes/run/sidecar-labels.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { ringsOf } from '../../control/ring/rings-kit.ts';
import { parseMetrics, sumMetric } from '../../lab/metrics.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { gatewayMetrics, sidecarMetrics } from './kit.ts';

function settled(...options: Parameters<typeof fedFence>): FenceState {
  const fence = fedFence(...options);
  fence.pass(60_000);
  return fence;
}

const atSidecar = async (fences: readonly FenceState[]) => parseMetrics(await sidecarMetrics(fences).render());
const atGateway = async (fences: readonly FenceState[], gateway = gatewayState()) =>
  parseMetrics(await gatewayMetrics(ringsOf(fences), gateway).render());

t.test("a ring keeps its name when it takes its app's label", async (t) => {
  const base = settled();
  const config = withLabelOf(base.config, { ...base.config, takesAppLabel: true, label: Buffer.from('tempo') });
  for (const scrape of [atSidecar, atGateway]) {
    const samples = await scrape([changed(base, { config })]);
    t.strictSame([...new Set(samples.flatMap(({ labels }) => labels['ring'] ?? []))], ['tempo.prod'], scrape.name);
  }
});

t.test('pods that may be several rings are no split ring', async (t) => {
  const missing = () => [{ name: 'other-0', address: '10.0.0.9', isApart: true }];
  const fences = [changed(settled(), { adoption: { missing } })];
  const doubting = gatewayState({ doubts: () => new Map([['tempo.prod', 'its pods are of two apps']]) });
  t.equal(sumMetric(await atGateway(fences), 'ringfence_split_members'), 1);
  t.equal(sumMetric(await atGateway(fences, doubting), 'ringfence_split_members'), 0);
});

t.test("a gateway tells of the worst DNS name and the worst certificate among a ring's fences", async (t) => {
  const fenceWith = (addresses: number, atMs: number, problem?: string) =>
    changed(settled(), {
      tls: { notAfterMs: () => atMs, problem: () => problem },
      adoption: {
        admission: {
          sources: () => [{ kind: 'dns', name: 'vms.example', lastSuccessMs: atMs, addresses, problem: undefined }],
        },
      },
    });
  const [good, bad] = [fenceWith(3, 9_000), fenceWith(0, 2_000, 'expired')];
  const [sidecar, gateway, plain] = [
    await atSidecar([bad]),
    await atGateway([good, bad, good]),
    await atGateway([settled()]),
  ];
  for (const [name, value] of Object.entries({
    ringfence_admission_dns_addresses: 0,
    ringfence_admission_dns_last_success_timestamp_seconds: 2,
    ringfence_tls_certificate_not_after_seconds: 2,
    ringfence_tls_problem: 1,
  })) {
    t.strictSame([sumMetric(sidecar, name), sumMetric(gateway, name)], [value, value], name);
    t.notOk(
      plain.some((sample) => sample.name === name),
      'it is absent without the setting',
    );
  }
});
