/** Formats members, and the obstacles to a stage change. */

import { oneLine } from '../../../base/process/exit.ts';
import type { ShownObjection } from '../../../control/api/steps.ts';

type NamedAddress = Pick<ShownObjection, 'name' | 'address'>;

/** Returns the name and the address, or whichever of them is known. */
export function nameAndAddress({ name, address }: NamedAddress): string {
  return oneLine([name, address].filter((part) => part !== null).join(' '));
}

/** Returns a line such as "tempo-ingester-3 10.0.3.7: drops labelled pings". */
export function obstacleText(obstacle: NamedAddress & Pick<ShownObjection, 'text'>): string {
  const who = nameAndAddress(obstacle);
  const text = oneLine(obstacle.text);
  return who === '' ? text : `${who}: ${text}`;
}
