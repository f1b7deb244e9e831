/** docs/oncall/findings.md, from the table of findings. */
import { FINDING_CODES, FINDINGS, type FindingCode } from '../../src/report/findings/table.ts';
import { capitalised } from '../../src/report/findings/words.ts';
import { ALERTS, codesOfAlert, FINDING_ALERTS, runbookOf } from './alerts.ts';

const INTRODUCTION = `<!-- \`npm run docs\` writes this page from src/report/findings/table.ts. -->
# Findings

A finding is one thing that Ringfence has to tell about a ring or a process. It has the same code everywhere, so let scripts read the code and not the sentence.

| where | the codes are in |
|---|---|
| \`/api/v1/overview\` | \`rings[].findings\`, \`rings[].verdict.code\` and \`gateway.findings\` |
| \`ringfence status --json\` | \`fences[].findings\`, for what concerns one fence |
| a GossipRing | \`status.allFindings\` |
| the metrics | \`ringfence_finding{code}\` |
| the log | the field \`finding\` |
| \`ringfence check --json\` | \`rings[].findings\` |

A **problem** needs a person now, a **warning** needs a look, and a **note** needs nobody. \`ringfence status\` names the members and causes behind a finding.`;

/** The pages that have more than a finding's remedy says. */
const GUIDES: Readonly<Record<string, readonly FindingCode[]>> = {
  'cut-off.md': ['cut_off', 'stages_apart', 'protection_reduced'],
  'merged-rings.md': ['merged', 'foreign_instances', 'merge_suspected'],
  'split-rings.md': ['split'],
  'health.md': ['wrong_address', 'never_met', 'dead_instance', 'udp_blocked', 'not_gossip'],
  'partition-rings.md': ['partition_without_owner', 'foreign_partition_owners', 'partition_ring_unread'],
  'runbook.md#a-gateway-is-down': ['node_silent'],
  'runbook.md#open-the-ring': ['held_down'],
  '../design/shield-and-floods.md#large-state': ['state_near_limit'],
  '../operate/admission.md': [
    'outside_rules',
    'no_identity_rules',
    'admits_by_label',
    'namesake_refused',
    'not_admitted',
  ],
  '../operate/encryption.md': ['members_unknown', 'keys_wrong', 'join_needs_keys'],
  '../operate/move-to-another-chart.md': ['release_refused'],
  '../operate/remove.md#gateways-that-are-gone': ['gateways_gone'],
  '../operate/stages.md': ['not_protected', 'half_labelled'],
};

function adviceOf(code: FindingCode): string {
  const { remedy = '' } = FINDINGS[code];
  const [guide] = Object.entries(GUIDES).find(([, codes]) => codes.includes(code)) ?? [];
  return guide === undefined ? remedy : `${remedy} See [the steps](${guide}).`;
}

function entriesOf(codes: readonly FindingCode[]): string {
  return codes.map((code) => `- \`${code}\`: ${FINDINGS[code].summary} ${adviceOf(code)}`.trimEnd()).join('\n');
}

function tableOf(codes: readonly FindingCode[], level: string): string {
  const rows = codes.map((code) => {
    const { level, verdict, summary, alert, scope } = FINDINGS[code];
    const rule = ALERTS.find(({ name }) => name === alert?.name);
    const link = rule ? `[${rule.name.replace('Ringfence', '')}](${runbookOf(rule)})` : '';
    const means = scope === 'check' ? `${summary} Only \`check\` finds this.` : summary;
    return `| \`${code}\` | ${level}${verdict ? `, \`${verdict}\`` : ''} | ${means} | ${adviceOf(code)} | ${link} |`;
  });
  return [`| code | ${level} | means | do | alert |`, '|---|---|---|---|---|', ...rows].join('\n');
}

const listOf = (codes: readonly FindingCode[]): string => codes.map((code) => `\`${code}\``).join(', ');

export function findingsPage(): string {
  const others = FINDING_CODES.filter((code) => FINDINGS[code].verdict === undefined);
  const parts = [
    INTRODUCTION,
    '## Headlines',
    "The first of these that stands is the ring's headline, and gives its verdict.",
    tableOf(
      FINDING_CODES.filter((code) => !others.includes(code)),
      'level, verdict',
    ),
    '## Other problems and warnings',
    tableOf(
      others.filter((code) => FINDINGS[code].level !== 'note'),
      'level',
    ),
    '## Standing notes',
    'These say how a fence works or what it does not cover. They have no series, and `ringfence status --verbose` prints them:',
    listOf(others.filter((code) => FINDINGS[code].level === 'note')),
    '## Alerts',
    'Query `ringfence_finding` with the `code` of the alert to see which process has the finding. [Alerts](alerts.md) has the others.',
    ...FINDING_ALERTS.flatMap(({ name, severity, for: lasts }) => [
      `### ${name}`,
      `${capitalised(severity)}, after ${lasts}, for:`,
      entriesOf(codesOfAlert(name)),
    ]),
  ];
  return `${parts.join('\n\n')}\n`;
}
