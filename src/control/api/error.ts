/** The body of every response with a status of 400 or higher. */
import * as z from 'zod';
import { essentialString, type Infer, optionalString } from './fields.ts';

export const errorSchema = z.object({ error: essentialString, code: optionalString });
export type ErrorResponse = Infer<typeof errorSchema>;
