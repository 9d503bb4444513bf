/** Field schemas that several request bodies share. */
import * as z from 'zod'

/** A user-defined map from strings to strings. */
export const labels = z.record(z.string(), z.string())

export const stringList = z.array(z.string())

export const nonNegativeInt = z.int().nonnegative()

/** Any integer. Above 2^53 the last digits are lost. */
export const integer = z.number().refine(Number.isInteger, 'must be a whole number')

/**
 * A counter that must keep all its digits. `parseJson` returns a large `ForceUpdate` value as a
 * string.
 */
export const counter = z.union([
  nonNegativeInt,
  z.string().regex(/^\d{1,20}$/, 'must be a whole number'),
])

/** A log or volume driver with its options. */
export const driver = z.looseObject({ Name: z.string(), Options: labels }).exactPartial()

/** A case-insensitive enum. */
type AnyCase<W extends string> = z.ZodPipe<z.ZodString, z.ZodEnum<{ [word in W]: word }>>

/** Builds a case-insensitive enum. Docker ignores case for some fields but not for others. */
export function anyCase<const W extends string>(words: readonly W[], error?: string): AnyCase<W> {
  return z.string({ error }).toLowerCase().pipe(z.enum(words, { error }))
}
