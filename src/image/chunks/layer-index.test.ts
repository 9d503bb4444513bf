/** Tests encoding a layer index and reassembling the tar from it. */
import test from 'ava'
import * as fc from 'fast-check'
import { isSwarmError } from '../../base/errors.ts'
import { seededRandom } from '../../base/random.ts'
import { toArray } from '../testing/image-fixtures.ts'
import { ChunkedStream } from './chunked-stream.ts'
import { decodeIndex, encodeIndex, type LayerIndex } from './layer-index.ts'
import { assembleTar } from './tar-assembly.ts'

interface Layer {
  readonly index: LayerIndex
  readonly tar: Buffer
  readonly chunks: readonly Uint8Array[]
}

/** Builds a tar that alternates between metadata and content with the lengths in `runs`. */
function buildLayer(runs: readonly number[], seed: number): Layer {
  const bytes = Buffer.from(seededRandom(seed).bytes(runs.reduce((a, b) => a + b, 0)))
  const chunks: [Uint8Array[], Uint8Array[]] = [[], []]
  const streams = chunks.map(
    (streamChunks) => new ChunkedStream((pieces) => void streamChunks.push(Buffer.concat(pieces))),
  )
  let start = 0
  for (const [run, length] of runs.entries()) {
    streams[run % 2]?.write(bytes.subarray(start, (start += length)))
  }
  for (const stream of streams) stream.forceBoundary()
  const index = {
    sizes: Uint32Array.from(streams.flatMap(({ sizes }) => sizes)),
    digests: Buffer.concat(streams.flatMap(({ digests }) => digests)),
    metadataCount: chunks[0].length,
    runs,
  }
  return { index, tar: bytes, chunks: chunks.flat() }
}

const layer = fc
  .tuple(fc.array(fc.integer({ min: 1, max: 90_000 }), { minLength: 1, maxLength: 9 }), fc.nat())
  .map(([runs, seed]) => buildLayer(runs, seed))

test('an index survives encoding and decoding', async (t) => {
  const property = fc.property(layer, ({ index }) => {
    const bytes = encodeIndex(index)
    t.deepEqual(decodeIndex(bytes), index)
    t.deepEqual(Buffer.from(encodeIndex(decodeIndex(bytes))), Buffer.from(bytes))
  })
  await fc.assert(property, { numRuns: 60 })
})

test('the tar can be reassembled from any offset', async (t) => {
  const property = fc.property(
    layer,
    fc.double({ min: 0, max: 1 }),
    async (generated, fraction) => {
      const { index, tar, chunks } = generated
      const offset = Math.floor((Number.isNaN(fraction) ? 0 : fraction) * tar.length)
      const read = (chunk: number): Promise<Uint8Array> =>
        Promise.resolve(chunks[chunk] ?? Buffer.alloc(0))
      const bytes = Buffer.concat(await toArray(assembleTar(index, read, offset)))
      t.true(bytes.equals(tar.subarray(offset)))
    },
  )
  await fc.assert(property, { numRuns: 60 })
})

test('a corrupted index is either rejected or still well-formed', async (t) => {
  const { index } = buildLayer([700, 30_000, 512, 90_000, 1_024], 7)
  const valid = encodeIndex(index)
  const property = fc.property(
    fc.nat(valid.length - 1),
    fc.integer({ min: 1, max: 255 }),
    (offset, mask) => {
      const bytes = Buffer.from(valid)
      bytes[offset] = (bytes[offset] ?? 0) ^ mask
      try {
        // The corrupted bytes may be a valid index of a different layer. The check of the layer's
        // digest would catch that.
        t.is(decodeIndex(bytes).sizes.length, index.sizes.length)
      } catch (error) {
        t.true(isSwarmError(error, 'INVALID_ARGUMENT'), String(error))
      }
    },
  )
  await fc.assert(property, { numRuns: 300 })
  for (const bytes of [Buffer.alloc(0), valid.subarray(0, 20), Buffer.concat([valid, valid])]) {
    t.throws(() => decodeIndex(bytes), { code: 'INVALID_ARGUMENT' })
  }
})
