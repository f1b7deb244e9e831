/** The response of `POST /api/v1/retire`. */
import * as z from 'zod';
import { type Infer, strings } from './fields.ts';

export const retireSchema = z.object({
  /** One line for each removal that failed. The status is 500 unless the list is empty. */
  failed: strings,
});
export type RetireResponse = Infer<typeof retireSchema>;
