/** The apps that are put behind a fence, and the member without a fence that each is compared with. */
import { createKeyring, sealPacket } from '../../../src/core/protocol/encryption.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import type { FenceSettings } from './fence.ts';
import { APP_LABEL, compound, KNOWN_PEERS, labelHeader, nodeAt, RING_KEY, RING_LABEL } from './frames.ts';
import { join } from './msgpack.ts';
import { BARRIER_TEXT, type MemberSettings } from './oracle.ts';

export interface Setup {
  readonly name: string;
  readonly isEncrypted: boolean;
  readonly app: MemberSettings;
  readonly fence: FenceSettings;
  /** A member of the same ring without a fence, which sets the ring's label and verifies it. */
  readonly reference: MemberSettings;
}

export function setupsFor(isDskit: boolean): Setup[] {
  const own = { sends: 'own', takes: 'own' } as const;
  const apps = {
    unlabelled: { label: '', skipsCheck: false, fence: {} },
    labelled: { label: RING_LABEL, skipsCheck: false, fence: own },
    // With SkipInboundLabelCheck, Grafana's fork takes every label, and HashiCorp's releases take only frames without one.
    unverifying: { label: RING_LABEL, skipsCheck: true, fence: { sends: 'own', takes: isDskit ? 'any' : 'none' } },
    relabelled: { label: APP_LABEL, skipsCheck: false, fence: { ...own, appLabel: Buffer.from(APP_LABEL) } },
  } as const;
  const setup = (app: keyof typeof apps, remark: string, isEncrypted: boolean, more: FenceSettings): Setup => ({
    name: `${app} app${remark}`,
    isEncrypted,
    app: memberSettings(apps[app].label, apps[app].skipsCheck, isEncrypted),
    fence: { ...apps[app].fence, ...more },
    reference: memberSettings(RING_LABEL, false, isEncrypted),
  });
  const all = Object.keys(apps) as (keyof typeof apps)[];
  return [
    ...all.map((app) => setup(app, '', false, {})),
    ...all.map((app) => setup(app, ', encrypted', true, { hasKey: true })),
    setup('labelled', ', encrypted, fence without the key', true, {}),
    setup('unlabelled', ', no shield', false, { shield: false }),
    setup('unlabelled', ', quarantine', false, { quarantines: true }),
    setup('labelled', ', encrypted, quarantine', true, { hasKey: true, quarantines: true }),
  ];
}

function memberSettings(label: string, skipsCheck: boolean, isEncrypted: boolean): MemberSettings {
  const packet = (plain: Uint8Array): Buffer =>
    join(
      labelHeader(skipsCheck ? '' : label),
      isEncrypted ? sealPacket(createKeyring([RING_KEY]), plain, Buffer.from(label), 1, 0) : plain,
    );
  const alive = KNOWN_PEERS.map(nodeAt).map(({ name, ...node }) =>
    encodeMessage({ type: 'alive', Incarnation: 2, Node: name, Meta: new Uint8Array(0), ...node }),
  );
  return {
    label,
    skipsCheck,
    key: isEncrypted ? RING_KEY : undefined,
    peers: packet(compound(alive)),
    barrier: packet(encodeMessage({ type: 'user', data: Buffer.from(BARRIER_TEXT) })),
  };
}
