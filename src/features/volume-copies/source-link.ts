/** Downloads a volume's manifests and packs from the source of a copy, and from no other node. */
import { join } from 'node:path'
import { assert, at } from '../../base/assert.ts'
import { SwarmError, ignoreCode } from '../../base/errors.ts'
import { tarSizeBytes } from '../../image/chunks/layer-index.ts'
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import type { ExchangeComponents } from '../../image/chunks/transfer/download-peers.ts'
import { LayerExchange } from '../../image/chunks/transfer/layer-exchange.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { ImagePeers } from '../../image/interfaces.ts'
import type { DiskReserve } from '../../image/storage/disk-reserve.ts'
import {
  MANIFEST_BYTES_MAX,
  decodeManifest,
  type Manifest,
} from '../../volumes/scanning/manifest.ts'
import { localLayers } from './memory-layer.ts'
import type { ReceivedChunks } from './received-chunks.ts'
import { PackDownloads } from './pack-downloads.ts'

/** About 256 KiB. */
const CHUNKS_PER_READ = 16

interface LinkOptions {
  readonly nodeId: string
  /** Holds the manifest that is being downloaded. */
  readonly directory: string
  readonly reserve: DiskReserve
  /** Called with the number of bytes that arrived. */
  readonly onBytes: (bytes: number) => void
}

export interface HeldManifest extends Manifest {
  readonly layer: ChunkSource
}

export class SourceLink {
  readonly #components: ExchangeComponents
  readonly #options: LinkOptions
  readonly #packs: PackDownloads

  constructor(components: ExchangeComponents, options: LinkOptions) {
    this.#components = { ...components, peers: onlyPeer(components.peers, options) }
    this.#options = options
    this.#packs = new PackDownloads(this.#components, options.nodeId)
  }

  /**
   * Chunks that one of the `held` manifests has are not downloaded. The newest comes first.
   * @throws UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
   */
  async manifest(
    digest: Digest,
    held: readonly HeldManifest[],
    signal: AbortSignal,
  ): Promise<Manifest> {
    const similar = held.map(({ layer }) => layer)
    const decode = (layer: ChunkSource): Promise<Manifest> =>
      decodeManifest(contentOf(layer), held[0]?.entries)
    const known = similar.find(({ indexDigest }) => indexDigest === digest)
    if (known !== undefined) return await decode(known)
    const { directory, reserve } = this.#options
    const decoded: Promise<Manifest>[] = []
    const ensure = async (): Promise<void> => {
      const layer = await exchange.find(digest)
      assert(layer !== undefined, 'the exchange has the layer that it is completing')
      if (layer.indexDigest !== digest || tarSizeBytes(layer.index) > MANIFEST_BYTES_MAX)
        throw new SwarmError('RESOURCE_EXHAUSTED', 'the source sent more than was asked for')
      decoded.push(decode(layer))
      // The exchange would take an invalid manifest for a damaged download, and fetch it again.
      await decoded.at(-1)?.catch(ignoreCode('INVALID_ARGUMENT'))
    }
    const exchange = new LayerExchange(this.#components, {
      layers: { ...localLayers(() => similar), has: () => false, ensure },
      reserve,
      directory: join(directory, 'manifests'),
    })
    await exchange.collect((other) => other === digest)
    if (await exchange.fetch(digest, signal)) return await at(decoded, decoded.length - 1)
    throw new SwarmError('UNAVAILABLE', 'the source did not send the data')
  }

  /** @throws the same errors as `manifest` */
  pack(digest: Digest, target: ReceivedChunks, signal: AbortSignal): Promise<void> {
    return this.#packs.download(digest, target, signal)
  }
}

async function* contentOf(layer: ChunkSource): AsyncGenerator<Uint8Array> {
  const { length } = layer.index.sizes
  for (let first = 0; first < length; first += CHUNKS_PER_READ)
    yield await layer.read(first, Math.min(CHUNKS_PER_READ, length - first))
}

function onlyPeer(peers: ImagePeers, { nodeId, onBytes }: LinkOptions): ImagePeers {
  return {
    ...peers,
    peers: () => peers.peers().filter((peer) => peer === nodeId),
    unreachableCount: () => 0,
    // There is nothing to search for, so the source counts as linked.
    hubOf: () => undefined,
    // No other node at this site fetches the same data.
    sites: () => undefined,
    async *download(...request) {
      for await (const piece of peers.download(...request)) {
        onBytes(piece.length)
        yield piece
      }
    },
  }
}
