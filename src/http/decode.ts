/** Decodes request bodies. zod checks the types where requests enter the daemon. */
import type { ZodType, output } from 'zod'
import { invalidArgument } from '../base/errors.ts'
import { RESERVED_KEY_RULE, findReservedKey } from '../base/reserved-key.ts'
import { schemaErrorText } from '../base/schema-issues.ts'
import { readAsGo } from './go-json.ts'

/**
 * Validates parsed JSON and normalises its field names to the schema's spelling.
 * @throws INVALID_ARGUMENT with the name of the field and the problem
 */
export function decode<S extends ZodType>(schema: S, value: unknown): output<S> {
  const normalised = readAsGo(schema, value)
  const reserved = findReservedKey(normalised)
  if (reserved !== undefined) {
    throw invalidArgument(`${reserved.join('.') || 'request body'}: ${RESERVED_KEY_RULE}`)
  }
  const result = schema.safeParse(normalised)
  if (result.success) return result.data
  throw invalidArgument(schemaErrorText(result.error, 'request body'))
}
