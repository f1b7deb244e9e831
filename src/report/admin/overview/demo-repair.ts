/** The usual repair of a merge begins in the configuration file. The demo has none, so it supplies its own command. */
import type { RemedyStep, RingOverview, Story } from './model.ts';

export function withDemoRepair(ring: RingOverview, story: Story | undefined): RingOverview {
  const command = story?.repairs?.[ring.id];
  if (ring.merge === null || command === undefined) return ring;
  const step: RemedyStep =
    ring.ladder.stage === 'enforce'
      ? { text: `${ring.cluster} is at enforce. Wait until it declares the foreign members dead.`, code: null }
      : {
          text: `Set ${ring.cluster} to enforce. Because this is a demo, --force can skip the safety checks.`,
          code: command,
        };
  const text = 'No app needs a restart. For a real ring, follow docs/oncall/merged-rings.md.';
  return { ...ring, merge: { ...ring.merge, remedy: { head: 'Separate the rings', text, steps: [step] } } };
}
