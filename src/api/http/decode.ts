/**
 * Decoding of request bodies: zod checks types at the border, unknown members pass through.
 */
import type { ZodType, output } from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { readAsGo } from './go-json.ts'

/**
 * The value of parsed JSON, checked, with members under the schema's names for them.
 * @throws INVALID_ARGUMENT naming the member and what is wrong with it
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
