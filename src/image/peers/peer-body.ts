/** Decodes what other nodes send: one way for all their questions and answers about images. */
import type { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'

type Schemas = Readonly<Record<string, z.ZodType>>

/** A decoder of bodies by their names, which throws INVALID_ARGUMENT for what is none. */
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
