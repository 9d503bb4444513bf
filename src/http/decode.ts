/** Decodes request bodies. zod checks the types where requests enter the daemon. */
import type { ZodType, output } from 'zod'
import { SwarmError } from '../base/errors.ts'
import { readAsGo } from './go-json.ts'

/**
 * Validates parsed JSON and normalises its field names to the schema's spelling.
 * @throws INVALID_ARGUMENT with the name of the field and the problem
 */
export function decode<S extends ZodType>(schema: S, value: unknown): output<S> {
  const result = schema.safeParse(readAsGo(schema, value))
  if (result.success) return result.data
  const [issue] = result.error.issues
  const where = issue?.path.join('.') ?? ''
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `${where === '' ? 'request body' : where}: ${issue?.message ?? 'invalid'}`,
  )
}
