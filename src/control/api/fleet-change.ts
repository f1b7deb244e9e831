/** The result of changing all fences of a ring. `ringfence stage --fleet --json` prints it for the kubectl plugin. */
import * as z from 'zod';
import { boolean, type Infer, optionalString, stage, string, strings } from './fields.ts';

const confirmationSchema = z.object({
  /** `ring` stands for members that the command could not list. */
  subject: z.enum(['fence', 'gateway', 'member', 'ring']),
  /** Whether the request succeeded. Also true if no fence of this ring can be running there. */
  isOk: boolean,
  text: string,
  /** Set for a member. It has no name if gossip lists none at the address. */
  name: optionalString,
  address: optionalString,
});
export type Confirmation = Infer<typeof confirmationSchema>;

export const fleetChangeSchema = z.object({
  ring: string,
  stage,
  /** Whether every fence that may be running has confirmed the change. */
  isConfirmed: boolean,
  confirmations: z.array(confirmationSchema),
  /** How a restart would undo the change. */
  warnings: strings,
});
export type FleetChange = Infer<typeof fleetChangeSchema>;
