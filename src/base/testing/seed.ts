/**
 * The seed for all tests with random input. It is fixed, so every run has the same input. `npm run
 * explore` tries other seeds, and `SKEIN_TEST_SEED` selects one.
 */
const DEFAULT_SEED = '1'

const text = (process.env['SKEIN_TEST_SEED'] ?? DEFAULT_SEED).trim()
if (!/^-?\d{1,10}$/.test(text)) {
  throw new Error(`SKEIN_TEST_SEED must be an integer of at most ten digits, not "${text}"`)
}

/** The value of `SKEIN_TEST_SEED`, or the default seed. */
export const TEST_SEED: number = Number(text)

export const IS_DEFAULT_SEED: boolean = text === DEFAULT_SEED
