/** Downloads a volume's manifests and packs from the source of a copy, and from no other node. */
import { existsSync } from 'node:fs'
import { readFile, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { assert } from '../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { tarSizeBytes } from '../../image/chunks/layer-index.ts'
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import type { ExchangeComponents } from '../../image/chunks/transfer/download-peers.ts'
import { LayerExchange } from '../../image/chunks/transfer/layer-exchange.ts'
import { PartialLayer } from '../../image/chunks/transfer/partial-layer.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { ImagePeers } from '../../image/interfaces.ts'
import type { DiskReserve } from '../../image/storage/disk-reserve.ts'
import { MANIFEST_BYTES_MAX } from '../../volumes/scanning/manifest.ts'
import { localLayers } from './memory-layer.ts'
import type { ReceivedChunks } from './received-chunks.ts'
import { PACK_BYTES_MAX } from './methods.ts'

interface LinkOptions {
  readonly nodeId: string
  /** Holds the downloads that are in progress. */
  readonly directory: string
  readonly reserve: DiskReserve
  /** Called with the number of bytes that arrived. */
  readonly onBytes: (bytes: number) => void
}

interface Download {
  readonly kind: 'manifests' | 'packs'
  readonly bytesMax: number
  /** Layers whose chunks need not be downloaded. */
  readonly similar: readonly ChunkSource[]
  readonly onComplete: (layer: ChunkSource) => Promise<void>
}

export class SourceLink {
  readonly #components: ExchangeComponents
  readonly #options: LinkOptions

  constructor(components: ExchangeComponents, options: LinkOptions) {
    this.#components = { ...components, peers: onlyPeer(components.peers, options) }
    this.#options = options
  }

  /** @throws UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED */
  async manifest(digest: Digest, similar: ChunkSource[], signal: AbortSignal): Promise<Buffer> {
    let bytes: Uint8Array = new Uint8Array(0)
    const onComplete = async (layer: ChunkSource): Promise<void> => {
      bytes = await layer.read(0, layer.index.sizes.length)
    }
    const download = { bytesMax: MANIFEST_BYTES_MAX, similar, onComplete }
    await this.#download(digest, { ...download, kind: 'manifests' }, signal)
    return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  }

  /** @throws the same errors as `manifest` */
  pack(digest: Digest, target: ReceivedChunks, signal: AbortSignal): Promise<void> {
    const onComplete = (layer: ChunkSource): Promise<void> => target.add(layer)
    const download = { bytesMax: PACK_BYTES_MAX, similar: [], onComplete }
    return this.#download(digest, { ...download, kind: 'packs' }, signal)
  }

  /** Keeps what arrived of an interrupted pack, which the next attempt would not ask for again. */
  async salvage(target: ReceivedChunks): Promise<void> {
    const { reserve } = this.#options
    const packs = join(this.#options.directory, 'packs')
    for (const name of existsSync(packs) ? await readdir(packs) : []) {
      const directory = join(packs, name)
      if (!existsSync(join(directory, 'index'))) continue
      const storage = { directory, reserve, layers: localLayers(() => []) }
      const index = await readFile(join(directory, 'index'))
      const partial = await PartialLayer.open(storage, index).catch((error: unknown) => {
        // The index is damaged, so the pack's chunks are fetched again.
        if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
      })
      if (partial === undefined) continue
      try {
        await partial.dropDamaged()
        if (tarSizeBytes(partial.index) <= PACK_BYTES_MAX) await target.add(partial)
      } finally {
        await partial.discard()
      }
    }
    await rm(packs, { recursive: true, force: true })
  }

  async #download(digest: Digest, download: Download, signal: AbortSignal): Promise<void> {
    const { directory, reserve } = this.#options
    const local = localLayers(() => download.similar)
    if (local.indexedLayers().includes(digest)) return download.onComplete(await local.open(digest))
    const ensure = async (): Promise<void> => {
      const layer = await exchange.find(digest)
      assert(layer !== undefined, 'the exchange has the layer that it is completing')
      if (layer.indexDigest !== digest || tarSizeBytes(layer.index) > download.bytesMax)
        throw new SwarmError('RESOURCE_EXHAUSTED', 'the source sent more than was asked for')
      await download.onComplete(layer)
    }
    const exchange = new LayerExchange(this.#components, {
      layers: { ...local, has: () => false, ensure },
      reserve,
      directory: join(directory, download.kind),
    })
    await exchange.collect((other) => other === digest)
    if (await exchange.fetch(digest, signal)) return
    throw new SwarmError('UNAVAILABLE', 'the source did not send the data')
  }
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
