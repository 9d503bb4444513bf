/** Parses and validates the JSON that browsers send. */
import type { IncomingMessage } from 'node:http'
import type { ZodType, output } from 'zod'
import { drainableBody, readBody } from '../../../http/request.ts'
import { SwarmError } from '../../../base/errors.ts'

/** A larger body is refused. Stack files do not pass through here. */
const BODY_BYTES_MAX = 64 * 1024

/** @throws INVALID_ARGUMENT */
export function parseMessage<S extends ZodType>(schema: S, bytes: Uint8Array): output<S> {
  let value: unknown
  try {
    value = JSON.parse(new TextDecoder().decode(bytes), assertWellFormed)
  } catch (error) {
    if (error instanceof SwarmError) throw error
    throw new SwarmError('INVALID_ARGUMENT', 'request body: invalid JSON')
  }
  const result = schema.safeParse(value)
  if (result.success) return result.data
  const [{ path, message } = { path: [], message: 'invalid' }] = result.error.issues
  throw new SwarmError('INVALID_ARGUMENT', `${path.join('.') || 'request body'}: ${message}`)
}

/** Half a surrogate pair cannot be put in a URL, and would change when it is stored. */
function assertWellFormed(key: string, value: unknown): unknown {
  if (typeof value !== 'string' || value.isWellFormed()) return value
  const message = `${key.toWellFormed() || 'request body'}: contains half of a surrogate pair`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

/** @throws INVALID_ARGUMENT */
export async function readMessage<S extends ZodType>(
  schema: S,
  request: IncomingMessage,
): Promise<output<S>> {
  return parseMessage(schema, await readBody(drainableBody(request), BODY_BYTES_MAX))
}
