import test from 'ava'
import * as fc from 'fast-check'
import { base36, newIdentifier, newIdentifiers } from './identifiers.ts'
import { seededRandom, systemRandom } from './random.ts'

test('bytes are formatted as a padded base-36 number', async (t) => {
  const byte = fc.oneof(fc.constantFrom(0, 255), fc.nat(255))
  await fc.assert(
    fc.property(fc.array(byte, { maxLength: 32, size: 'max' }), fc.nat(50), (bytes, padding) => {
      const value = bytes.reduce((sum, next) => sum * 256n + BigInt(next), 0n)
      const digits = padding + 1
      t.is(base36(Uint8Array.from(bytes), digits), value.toString(36).padStart(digits, '0'))
    }),
    { numRuns: 500 },
  )
})

test('random bytes never repeat, whatever the sizes of the requests', (t) => {
  const seen = new Set<string>()
  const sizes = [16, 33, 1_000, 4_096, 5_000]
  for (let round = 0; round < 100; round += 1) {
    for (const size of sizes) seen.add(base36(systemRandom.bytes(size).subarray(-16), 25))
    seen.add(newIdentifier(systemRandom))
  }
  t.is(seen.size, 100 * (sizes.length + 1))
})

test('identifiers that are generated together are distinct and use every digit', (t) => {
  const identifiers = newIdentifiers(seededRandom(1), 1_000)
  t.is(new Set(identifiers).size, 1_000)
  t.true(identifiers.every((identifier) => /^[0-9a-z]{25}$/.test(identifier)))
  for (const position of [0, 24]) t.is(new Set(identifiers.map((id) => id[position])).size, 36)
  t.deepEqual(newIdentifiers(systemRandom, 0), [])
})
