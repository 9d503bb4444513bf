/** Tests that chunk boundaries depend only on content, not on write sizes or offsets. */
import test from 'ava'
import * as fc from 'fast-check'
import { seededRandom } from '../../base/random.ts'
import { CHUNK_BYTES } from './chunker.ts'
import { ChunkedStream } from './chunked-stream.ts'

/**
 * Returns the size and digest of each chunk when `bytes` is written in pieces of the given sizes.
 */
function splitIntoChunks(bytes: Uint8Array, pieces: readonly number[] = []): string[] {
  const stream = new ChunkedStream()
  let start = 0
  for (const piece of pieces) stream.write(bytes.subarray(start, (start += piece)))
  stream.write(bytes.subarray(start))
  stream.forceBoundary()
  return stream.sizes.map((size, index) => `${size} ${stream.digests[index]?.toString('hex')}`)
}

const seed = fc.integer({ min: 0, max: 2 ** 31 })
const content = fc
  .record({ seed, length: fc.integer({ min: 0, max: 400_000 }), zeros: fc.nat(200_000) })
  .map(({ seed: start, length, zeros }) =>
    Buffer.concat([seededRandom(start).bytes(length), Buffer.alloc(zeros)]),
  )

test('chunks stay within the size limits and do not depend on write sizes', async (t) => {
  const property = fc.property(content, fc.array(fc.nat(100_000)), (bytes, pieces) => {
    const chunks = splitIntoChunks(bytes)
    t.deepEqual(splitIntoChunks(bytes, pieces), chunks)
    const sizes = chunks.map((chunk) => Number.parseInt(chunk, 10))
    t.is(
      sizes.reduce((sum, size) => sum + size, 0),
      bytes.length,
    )
    const isWithinLimits = (size: number): boolean =>
      size >= CHUNK_BYTES.min && size <= CHUNK_BYTES.max
    t.true(sizes.slice(0, -1).every(isWithinLimits))
  })
  await fc.assert(property, { numRuns: 60 })
})

test('an insertion changes only the chunks near it', async (t) => {
  const property = fc.property(seed, fc.nat(399_999), fc.nat(50), (start, offset, length) => {
    const bytes = Buffer.from(seededRandom(start).bytes(400_000))
    const inserted = seededRandom(start + 1).bytes(length)
    const changed = Buffer.concat([bytes.subarray(0, offset), inserted, bytes.subarray(offset)])
    const before = new Set(splitIntoChunks(bytes))
    const newChunks = splitIntoChunks(changed).filter((chunk) => !before.has(chunk))
    // Boundaries almost always resynchronise after one or two chunks.
    t.true(newChunks.length <= 8, `${newChunks.length} chunks of ${before.size}`)
  })
  await fc.assert(property, { numRuns: 60 })
})
