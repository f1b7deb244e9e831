/**
 * The building blocks of the admin API's contract. The other files in this directory declare its responses.
 *
 * A schema is built when its file is loaded. So the server imports only types, and each reader imports only the
 * responses that it reads. For the same reason, all schemas share the instances below.
 *
 * A key that any release lacks is optional. A code is a `string`, unless the compiler should check its values.
 */
import * as z from 'zod';
import { STAGES } from '../../core/policy/stage.ts';

export const string = z.string();
export const optionalString = string.optional();
export const nullableString = string.nullable();
export const strings: z.ZodType<readonly string[]> = z.array(string);
export const number = z.number();
export const boolean = z.boolean();
export const optionalBoolean = boolean.optional();
export const stage = z.enum(STAGES);
export const nullableStage = stage.nullable();

/** ISO 8601, in UTC. */
export const timestamp = string;
/** Null means never. */
export const nullableTime = nullableString;

const essentialSchemas = new WeakSet<z.core.$ZodType>();

/** Marks a field without which its object means nothing. If the field is invalid, readers skip the whole object. */
export function essential<Schema extends z.ZodType>(schema: Schema): Schema {
  const marked = schema.clone();
  essentialSchemas.add(marked);
  return marked;
}

export function isEssential(schema: z.core.$ZodType): boolean {
  return essentialSchemas.has(schema);
}

export const essentialString = essential(string);

export function boundedList<Row extends z.ZodType>(
  row: Row,
): z.ZodObject<{ total: z.ZodNumber; rows: z.ZodArray<Row> }> {
  return z.object({ total: number, rows: z.array(row) });
}

/** Like `z.infer`, but read-only at every depth. */
export type Infer<Schema extends z.ZodType> = DeepReadonly<z.infer<Schema>>;

type DeepReadonly<Value> = Value extends object ? { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> } : Value;
