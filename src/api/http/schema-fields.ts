/** Types that members of several requests have. */
import { z } from 'zod'

/** A map of the user's: `string` to `string`. */
export const labels = z.record(z.string(), z.string())

/** A list of texts. */
export const texts = z.array(z.string())

/** A count, or an amount that cannot be negative. */
export const whole = z.int().nonnegative()

/** Any number without a fraction; above 2^53 the last digits are lost. */
export const integer = z.number().refine(Number.isInteger, 'must be a whole number')

/** A count whose digits matter, as `parseJson` reads it. */
export const counter = z.union([whole, z.string().regex(/^\d{1,20}$/, 'must be a whole number')])

/** A driver of logs or volumes with its settings. */
export const driver = z.looseObject({ Name: z.string(), Options: labels }).exactPartial()

/** One of a few words, in any letter case. */
type AnyCase<W extends string> = z.ZodPipe<z.ZodString, z.ZodEnum<{ [word in W]: word }>>

/** One of `words` in any letter case, as Docker takes it in some places and not in others. */
export function anyCase<const W extends string>(words: readonly W[], error?: string): AnyCase<W> {
  return z.string({ error }).toLowerCase().pipe(z.enum(words, { error }))
}
