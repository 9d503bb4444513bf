/**
 * What it costs to send a layer to a node: this node asks which of the layer's chunks the other one
 * has, and packs some of the rest as if they were sent.
 *
 * - `image.lacks` (request): which chunks with these digests, cut short, does that node have?
 */
import { z } from 'zod'
import { SwarmError } from '../../../base/errors.ts'
import { isDigest } from '../../oci/digest.ts'
import type { Digest } from '../../oci/digest.ts'
import { bodyDecoder } from '../../peers/peer-body.ts'
import type { ImagePeers } from '../../ports.ts'
import { findChunks } from '../local-chunks.ts'
import type { ChunkSource, LocalLayers } from '../local-chunks.ts'
import { bytesOf } from '../chunk-file.ts'
import { ChunkSet } from '../chunk-set.ts'
import { FRAME_BYTES_MAX } from './frame.ts'
import type { ChunkRun } from './frame.ts'
import type { FramePacker } from './frame-packer.ts'
import { CHUNK_DIGEST_BYTES } from '../layer-index.ts'
import type { LayerIndex } from '../layer-index.ts'

const METHOD = 'image.lacks'
/** Enough of a digest to find a chunk among some millions; what is wrong changes no cost much. */
const KEY_BYTES = 6
/** Bytes of keys in one question: a layer of 4 GB. */
const KEYS_BYTES_MAX = 1_500_000
/** Content that is packed to learn how small it gets; the rest is taken to be alike. */
const SAMPLE_BYTES = 8 << 20

const digest = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const bytes = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length <= KEYS_BYTES_MAX,
  'must be bytes',
)
const costQuestion = z.object({ keys: bytes })
const costAnswer = z.object({ held: bytes, bases: z.array(digest).max(8) })
const decode = bodyDecoder({ costQuestion, costAnswer })

/** Answers which chunks are here. `isTrusted` says which nodes may know. */
export function serveCosts(
  peers: ImagePeers,
  layers: LocalLayers,
  isTrusted: (nodeId: string) => boolean,
): void {
  peers.handle(METHOD, async (body, nodeId) => {
    if (!isTrusted(nodeId)) {
      throw new SwarmError('PERMISSION_DENIED', 'only managers ask what a node has of an image')
    }
    const keys = Buffer.from(decode('costQuestion', body).keys)
    const { own, bases } = await findChunks(layers, { keys, keyBytes: KEY_BYTES })
    const held = new ChunkSet(Math.floor(keys.length / KEY_BYTES))
    for (const chunk of own.keys()) held.add(chunk)
    return { held: held.bytes, bases }
  })
}

/** Bytes that cross the link when `nodeId` fetches a layer that is here. */
export async function layerCost(
  peers: ImagePeers,
  packer: FramePacker,
  { source, diffId, nodeId, signal }: CostQuestion,
): Promise<number> {
  const { index } = source
  const keys = keysOf(index)
  if (keys.length > KEYS_BYTES_MAX) {
    throw new SwarmError('RESOURCE_EXHAUSTED', `layer ${diffId}: is too large to be compared`)
  }
  const told = await peers.request(nodeId, METHOD, { keys }, { signal })
  const { held, bases } = decode('costAnswer', told)
  const there = new ChunkSet(index.sizes.length, held)
  if (there.size === index.sizes.length) return 0
  const runs = runsWithout(index, there)
  const total = runs.reduce((sum, run) => sum + bytesOf(index, run), 0)
  // Every so many runs, so that all kinds of files are among them.
  const step = Math.max(1, Math.floor(total / SAMPLE_BYTES))
  let [sampled, packed] = [0, 0]
  for (const run of runs.filter((_, place) => place % step === 0)) {
    signal.throwIfAborted()
    const frame = await packer.frame(source, run, { isThin: true, bases })
    sampled += bytesOf(index, run)
    packed += frame.packed.length
  }
  const indexBytes = index.digests.length + 2 * index.sizes.length
  return Math.round((packed * total) / sampled) + indexBytes
}

/** Whose cost is asked. */
interface CostQuestion {
  readonly source: ChunkSource
  readonly diffId: Digest
  readonly nodeId: string
  readonly signal: AbortSignal
}

function keysOf({ digests, sizes }: LayerIndex): Uint8Array {
  const keys = new Uint8Array(sizes.length * KEY_BYTES)
  for (const chunk of sizes.keys()) {
    const start = chunk * CHUNK_DIGEST_BYTES
    keys.set(digests.subarray(start, start + KEY_BYTES), chunk * KEY_BYTES)
  }
  return keys
}

/** Runs of chunks that are not in `there`, as they would be sent. */
function runsWithout({ sizes, restCount }: LayerIndex, there: ChunkSet): ChunkRun[] {
  const runs: { first: number; count: number }[] = []
  let bytesLeft = 0
  for (const [chunk, size] of sizes.entries()) {
    if (there.has(chunk)) continue
    const last = runs.at(-1)
    const isNext = last !== undefined && last.first + last.count === chunk && chunk !== restCount
    if (isNext && size <= bytesLeft) last.count++
    else {
      runs.push({ first: chunk, count: 1 })
      bytesLeft = FRAME_BYTES_MAX / 4
    }
    bytesLeft -= size
  }
  return runs
}
