/** The configuration file. It is only parsed, so no file or address that it names is opened. */
import { ok } from 'node:assert';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { ConfigError, parseConfig } from '../../../src/inputs/config/load.ts';
import { assertPrintable } from '../checks.ts';
import { JSON_CHOICES, withOddValues } from '../json.ts';
import { defineTarget } from '../target.ts';

const ENV = { NAMESPACE: 'traces', POD_IP: '10.0.0.1', ODD: '\x1b[2J\n' };

const GATEWAY = `gateway:
  selector: app=tempo
  namespaces: [traces]
  stage: auto
  rings:
    - ring: traces/*
      stage: accept
`;

const FENCE = `admin: { listen: "127.0.0.1:9746" }
fences:
  - &first
    name: a
    cluster: \${NAMESPACE}.ring
    stage: accept
    listen: 0.0.0.0:7946
    app: { address: "127.0.0.1:7947", sends: own, takes: own, transport: dskit }
    admit: { cidrs: [10.0.0.0/8, "fd00::/8"], dns: [ring.traces.svc], names: ["tempo-*"] }
    limits: { headerTimeout: 5s, holdBytes: 32MiB }
`;

function textSeeds(): string[] {
  const shipped = ['quickstart.yaml', 'sidecar.yaml'].map((name) =>
    readFileSync(join(import.meta.dirname, '..', '..', '..', 'config', name), 'utf8').replace(/^\s*#.*\n/gm, ''),
  );
  const texts = [...shipped, GATEWAY, FENCE];
  return [...texts, ...texts.map((text) => JSON.stringify(parse(text)))];
}

export const target = defineTarget({
  choices: JSON_CHOICES,
  quickRuns: 150,
  seeds: () => textSeeds().map((text) => [text]),
  run(body, odd) {
    try {
      parseConfig(withOddValues(body.toString(), odd), 'fuzz.yaml', ENV);
    } catch (error) {
      if (!(error instanceof ConfigError)) throw error;
      ok(error.lines.length > 0, 'a refusal has a cause');
      assertPrintable(error.message);
    }
  },
});
