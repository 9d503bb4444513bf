/**
 * Estimates how many bytes it would take to send a layer to another node. This node asks which of
 * the layer's chunks the other node has, and compresses a sample of the missing ones as it would
 * for a transfer.
 *
 * - `image.lacks` (request): given truncated digests, returns the chunks that the peer has.
 */
import * as z from 'zod'
import { SwarmError } from '../../../base/errors.ts'
import type { Digest } from '../../oci/digest.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { findChunks, type ChunkSource, type LocalLayers } from '../local-chunks.ts'
import { runBytes } from '../chunk-file.ts'
import { ChunkSet } from '../chunk-set.ts'
import { FRAME_BYTES_MAX, type ChunkRun } from './frame.ts'
import type { FramePacker } from './frame-packer.ts'
import { CHUNK_DIGEST_BYTES, type LayerIndex } from '../layer-index.ts'
import { bytesUpTo, digestSchema } from '../../peers/peer-protocol.ts'
import { meshMethod } from '../../../base/mesh-method.ts'

/**
 * Length to which chunk digests are truncated in a request. It is enough to identify a chunk among
 * millions, and a rare collision barely affects the estimate.
 */
const KEY_BYTES = 6
/** Maximum size of the keys in one request, which is enough for a 4 GB layer. */
const KEYS_BYTES_MAX = 1_500_000
/** Amount of content compressed as a sample. The rest is assumed to compress equally well. */
const SAMPLE_BYTES = 8 << 20

const METHOD = meshMethod({
  name: 'image.lacks',
  callers: 'managers',
  request: () => z.object({ keys: bytesUpTo(KEYS_BYTES_MAX) }),
  response: () =>
    z.object({ held: bytesUpTo(KEYS_BYTES_MAX), bases: z.array(digestSchema).max(8) }),
})

export function serveCostQueries(peers: ImagePeers, layers: LocalLayers): void {
  peers.handle(METHOD, async (request) => {
    const keys = Buffer.from(request.keys)
    const { localChunks, bases } = await findChunks(layers, { keys, keyBytes: KEY_BYTES })
    const held = new ChunkSet(Math.floor(keys.length / KEY_BYTES))
    for (const chunk of localChunks.keys()) held.add(chunk)
    return { held: held.bytes, bases }
  })
}

/** Estimates the bytes transferred when `nodeId` fetches a local layer. */
export async function estimateLayerBytes(
  peers: ImagePeers,
  packer: FramePacker,
  { source, diffId, nodeId, signal }: CostRequest,
): Promise<number> {
  const { index } = source
  const keys = buildKeys(index)
  if (keys.length > KEYS_BYTES_MAX) {
    throw new SwarmError('RESOURCE_EXHAUSTED', `layer ${diffId}: too large to compare`)
  }
  const { held, bases } = await peers.request(nodeId, METHOD, { keys }, { signal })
  const present = new ChunkSet(index.sizes.length, held)
  if (present.size === index.sizes.length) return 0
  const runs = missingRuns(index, present)
  const total = runs.reduce((sum, run) => sum + runBytes(index, run), 0)
  // Sample at regular intervals so that all kinds of files are represented.
  const step = Math.max(1, Math.floor(total / SAMPLE_BYTES))
  let [sampled, compressed] = [0, 0]
  for (const run of runs.filter((_, position) => position % step === 0)) {
    signal.throwIfAborted()
    const frame = await packer.buildFrame(source, run, { isThin: true, bases })
    sampled += runBytes(index, run)
    compressed += frame.packed.length
  }
  const indexBytes = index.digests.length + 2 * index.sizes.length
  return Math.round((compressed * total) / sampled) + indexBytes
}

interface CostRequest {
  readonly source: ChunkSource
  readonly diffId: Digest
  readonly nodeId: string
  readonly signal: AbortSignal
}

function buildKeys({ digests, sizes }: LayerIndex): Uint8Array {
  const keys = new Uint8Array(sizes.length * KEY_BYTES)
  for (const chunk of sizes.keys()) {
    const start = chunk * CHUNK_DIGEST_BYTES
    keys.set(digests.subarray(start, start + KEY_BYTES), chunk * KEY_BYTES)
  }
  return keys
}

/** Returns the chunks that are not in `present`, grouped into runs as they would be sent. */
function missingRuns({ sizes, metadataCount }: LayerIndex, present: ChunkSet): ChunkRun[] {
  const runs: { first: number; count: number }[] = []
  let bytesLeft = 0
  for (const [chunk, size] of sizes.entries()) {
    if (present.has(chunk)) continue
    const last = runs.at(-1)
    const isAdjacent =
      last !== undefined && last.first + last.count === chunk && chunk !== metadataCount
    if (isAdjacent && size <= bytesLeft) last.count++
    else {
      runs.push({ first: chunk, count: 1 })
      bytesLeft = FRAME_BYTES_MAX / 4
    }
    bytesLeft -= size
  }
  return runs
}
