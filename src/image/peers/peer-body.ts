/** Validates the requests and responses that peers exchange about images. */
import type { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'

type Schemas = Readonly<Record<string, z.ZodType>>

/** Returns a function that decodes a body with the named schema, or throws INVALID_ARGUMENT. */
export function bodyDecoder<S extends Schemas>(
  schemas: S,
): <Name extends keyof S & string>(name: Name, body: unknown) => z.infer<S[Name]> {
  return (name, body) => {
    const result = schemas[name]?.safeParse(body)
    if (result?.success === true) return result.data as z.infer<S[typeof name]>
    const message = `peer: ${name} is malformed`
    throw new SwarmError('INVALID_ARGUMENT', message, { cause: result?.error })
  }
}
