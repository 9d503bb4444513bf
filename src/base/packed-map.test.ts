import test from 'ava'
import * as fc from 'fast-check'
import { PackedMap } from './packed-map.ts'

test('a packed map behaves like a Map', async (t) => {
  const text = fc.string({ unit: fc.constantFrom('a', '\0', '\u00FF'), maxLength: 5 })
  const value = fc.oneof(
    text,
    fc.constantFrom(30_000, 65_525, 70_000).map((n) => 'v'.repeat(n)),
  )
  const pairs = fc.array(fc.tuple(text, value), { maxLength: 300, size: 'max' })
  await fc.assert(
    fc.property(pairs, text, (entries, key) => {
      const [packed, expected] = [new PackedMap<string>(undefined, 3), new Map(entries)]
      for (const entry of entries) packed.set(...entry)
      t.is(packed.size, expected.size)
      t.is(packed.has(key), expected.has(key))
      t.true(packed.get(key) === expected.get(key))
      t.is([...packed].filter(([k, v]) => expected.get(k) === v).length, expected.size)
    }),
    { numRuns: 20 },
  )
})
