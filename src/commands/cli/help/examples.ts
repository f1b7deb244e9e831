/** The example that ends each command's `--help`. */
import type { Command } from 'commander';

const EXAMPLES: Readonly<Record<string, string>> = {
  ringfence: 'ringfence demo',
  check: 'ringfence check --namespace tempo --namespace loki',
  'check-config': 'ringfence check-config ringfence.yaml',
  schema: 'ringfence schema > ringfence.schema.json',
  inspect: 'ringfence inspect --port 7946 gossip.pcap',
  inject: 'ringfence inject --image registry.example/ringfence:0.5.0 tempo.yaml > fenced.yaml',
  version: 'ringfence version',
  completion: 'source <(ringfence completion bash)',
  run: 'ringfence run -c ringfence.yaml',
  demo: 'ringfence demo --no-fence',
  intercept: 'ringfence intercept -c ringfence.yaml --print',
  gateway: 'ringfence gateway -c gateway.yaml --dry-run',
  'network-policy': 'ringfence network-policy -c gateway.yaml > policies.yaml',
  await: 'ringfence await --timeout 30s',
  'uninstall-hook': 'ringfence uninstall-hook',
  webhook: 'ringfence webhook --cert-file tls.crt --key-file tls.key --unfit deny',
  stage: 'ringfence stage enforce --fleet --wait --ring tempo.prod',
  rejoin: 'ringfence rejoin --ring tempo.prod',
  status: 'ringfence status --fleet --admin http://10.4.0.7:9746',
  watch: 'ringfence watch --ring tempo.prod',
};

export function addExamples(program: Command): void {
  for (const command of [program, ...program.commands]) {
    const example = EXAMPLES[command.name()];
    if (example !== undefined) command.addHelpText('after', `\nExample:\n  ${example}`);
  }
}
