/**
 * Fetches layers chunk by chunk from all nodes that have some.
 *
 * - A node asks who has the layer, takes over the index that most of them name, and fetches only
 *   what no layer of its own has. Nodes that fetch the layer, too, are asked first, cheap links
 *   before dear ones; who has all of it is asked for what the others lack.
 * - Each chunk is checked as it comes; who sends a wrong one is left out for the rest of the layer.
 *   An index that leads to another layer is dropped with those who gave it.
 * - Frames shrink with slow or broken links, and what has arrived stays over restarts.
 */
import { readdir, rm } from 'node:fs/promises'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import { systemCode } from '../../../base/storage-error.ts'
import { digestHex, digestOfHex, sha256 } from '../../oci/digest.ts'
import type { Digest } from '../../oci/digest.ts'
import type { DiskRoom } from '../../storage/disk-reserve.ts'
import { SingleFlight, abortError } from '../../single-flight.ts'
import { StallWatch } from '../../stall-watch.ts'
import type { LayerSource } from '../../unpack/layer-unpacker.ts'
import { ArrivingLayer } from './partial-layer.ts'
import type { ChunkSource, LocalLayers } from '../local-chunks.ts'
import { ChunkDownload } from './chunk-download.ts'
import type { DownloadTask, ExchangeComponents } from './chunk-download.ts'
import { CHUNK_METHODS, decodeChunkBody } from './chunk-protocol.ts'
import type { LayerAnswer } from './chunk-protocol.ts'
import { serveChunks } from './chunk-server.ts'
import type { ServerParts } from './chunk-server.ts'
import { FramePacker } from './frame-packer.ts'
import { unpackAll } from './frame.ts'
import { layerCost, serveCosts } from './layer-costs.ts'
import { decodeIndex, distinctBytesOf } from '../layer-index.ts'

/** Where layers go. */
export interface LayerTarget extends LocalLayers {
  has(diffId: Digest): boolean
  /** Unpacks. @throws INVALID_ARGUMENT when the content is not what its digests say */
  ensure(source: LayerSource, signal?: AbortSignal): Promise<void>
}

/** Nodes that are asked at once, and how many may have it for the search to end. */
const ASKED_AT_ONCE = 16
const HOLDERS_ENOUGH = 8
/** Time for one question. */
const QUESTION_MS = 3_000
/** Largest packed index. */
const INDEX_BYTES_MAX = 64 << 20

/** Fetches and passes on. */
export class LayerExchange {
  readonly #components: ExchangeComponents
  readonly #layers: LayerTarget
  readonly #room: DiskRoom
  readonly #directory: string
  readonly #packer: FramePacker
  readonly #arriving = new Map<Digest, ArrivingLayer>()
  readonly #fetches = new SingleFlight<boolean>()

  /** Layers on their way are kept in `directory`. */
  constructor(
    components: ExchangeComponents,
    options: {
      readonly layers: LayerTarget
      readonly room: DiskRoom
      readonly directory: string
    },
  ) {
    this.#components = components
    this.#layers = options.layers
    this.#room = options.room
    this.#directory = options.directory
    this.#packer = new FramePacker(options.layers)
  }

  /** Answers other nodes from now on. `assertMayFetch` decides who gets what. */
  serve(
    assertMayFetch: ServerParts['assertMayFetch'],
    isTrusted: (nodeId: string) => boolean = () => true,
  ): void {
    const parts = { ...this.#components, packer: this.#packer, assertMayFetch }
    serveChunks({ ...parts, find: (diffId) => this.find(diffId) })
    serveCosts(this.#components.peers, this.#layers, isTrusted)
  }

  /** Bytes that cross the link when a node fetches a layer that is here. @throws NOT_FOUND … */
  async costFor(nodeId: string, diffId: Digest, signal: AbortSignal): Promise<number> {
    const source = await this.#layers.open(diffId)
    const { peers } = this.#components
    return await layerCost(peers, this.#packer, { source, diffId, nodeId, signal })
  }

  /** Deletes what was fetched of layers that are not `isWanted`. */
  async collect(isWanted: (diffId: Digest) => boolean): Promise<void> {
    for (const name of await namesIn(this.#directory)) {
      const diffId = digestOfHex(name)
      if (this.#arriving.has(diffId) || isWanted(diffId)) continue
      await rm(`${this.#directory}/${name}`, { recursive: true, force: true })
    }
  }

  /** What is here of a layer, whole or in part. */
  async find(diffId: Digest): Promise<ChunkSource | undefined> {
    const isWhole = this.#layers.wholeLayers().includes(diffId)
    return isWhole ? await this.#layers.open(diffId) : this.#arriving.get(diffId)
  }

  /**
   * Makes this node have a layer, once for all images that want it. False: no node that answers has
   * it as chunks.
   * @throws UNAVAILABLE when some do and it did not come, STORAGE_FULL, ABORTED
   */
  fetch(diffId: Digest, signal: AbortSignal): Promise<boolean> {
    return this.#fetches.run(diffId, (shared) => this.#fetch(diffId, shared), signal)
  }

  async #fetch(diffId: Digest, signal: AbortSignal): Promise<boolean> {
    const liars = new Set<string>()
    for (;;) {
      const answers = await this.#survey(diffId, liars, signal)
      const indexDigest = commonest(answers.values())
      if (indexDigest === undefined) return false
      const holders = [...answers].filter(([, answer]) => answer.indexDigest === indexDigest)
      const encoded = await this.#index(diffId, { indexDigest, holders }, signal)
      const task = { answers: new Map(holders), liars }
      if (encoded !== undefined && (await this.#complete(diffId, encoded, { task, signal }))) {
        return true
      }
      for (const [nodeId] of holders) liars.add(nodeId)
    }
  }

  /** Fetches the chunks and unpacks. False: the index is of another layer. */
  async #complete(
    diffId: Digest,
    encoded: Uint8Array,
    {
      task,
      signal,
    }: { readonly task: Pick<DownloadTask, 'answers' | 'liars'>; readonly signal: AbortSignal },
  ): Promise<boolean> {
    // Said before anything crosses the link, not when the disk is full.
    await this.#room.assertFor(distinctBytesOf(decodeIndex(encoded)))
    const place = { directory: `${this.#directory}/${digestHex(diffId)}`, layers: this.#layers }
    const arriving = await ArrivingLayer.open({ ...place, room: this.#room }, encoded)
    this.#arriving.set(diffId, arriving)
    const parts = { ...this.#components, layers: this.#layers }
    const { missingBytes } = arriving
    this.#components.log.debug({ layer: diffId, missingBytes }, 'layer is fetched in chunks')
    let isOver = false
    try {
      for (;;) {
        await new ChunkDownload(parts, { ...task, diffId, arriving }).run(signal)
        const isDone = await this.#unpack(diffId, arriving, signal)
        isOver = isDone || (await arriving.dropDamaged()) === 0
        if (isOver) return isDone
      }
    } finally {
      this.#arriving.delete(diffId)
      await (isOver ? arriving.discard() : arriving.close())
    }
  }

  /** False: what came together is not the layer. */
  async #unpack(diffId: Digest, arriving: ArrivingLayer, signal: AbortSignal): Promise<boolean> {
    try {
      await this.#layers.ensure({ digest: diffId, diffId, read: () => arriving.tar() }, signal)
      return true
    } catch (error) {
      const isWrong =
        isSwarmError(error, 'INVALID_ARGUMENT') || isSwarmError(error, 'STORAGE_CORRUPT')
      if (!isWrong) throw error
      this.#components.log.warn({ layer: diffId, err: errorText(error) }, 'layer came out wrong')
      return false
    }
  }

  /** Who has something of the layer. */
  async #survey(
    diffId: Digest,
    without: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<ReadonlyMap<string, NonNullable<LayerAnswer>>> {
    const { peers, access, log } = this.#components
    const answers = new Map<string, NonNullable<LayerAnswer>>()
    const question = { diffId, index: access.index }
    const left = this.#shuffled(peers.peers().filter((nodeId) => !without.has(nodeId)))
    while (left.length > 0 && answers.size < HOLDERS_ENOUGH) {
      const asked = left.splice(0, ASKED_AT_ONCE).map(async (nodeId) => {
        using watch = new StallWatch(this.#components.clock, signal, { timeoutMs: QUESTION_MS })
        try {
          const { signal: limit } = watch
          const answer = await peers.request(nodeId, CHUNK_METHODS.layer, question, {
            signal: limit,
          })
          const found = decodeChunkBody('layerAnswer', answer)
          if (found !== null) answers.set(nodeId, found)
        } catch (error) {
          // Older releases do not know the question.
          log.debug({ peer: nodeId, err: errorText(error) }, 'no answer about a layer')
        }
      })
      await Promise.all(asked)
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
    }
    return answers
  }

  /** The index from one of those who have it. */
  async #index(
    diffId: Digest,
    {
      indexDigest,
      holders,
    }: {
      readonly indexDigest: Digest
      readonly holders: readonly (readonly [string, NonNullable<LayerAnswer>])[]
    },
    signal: AbortSignal,
  ): Promise<Uint8Array | undefined> {
    const { peers, access, clock, log } = this.#components
    const question = { diffId, indexDigest, index: access.index }
    for (const [nodeId] of holders) {
      using watch = new StallWatch(clock, signal)
      try {
        const pieces: Uint8Array[] = []
        let length = 0
        const options = { signal: watch.signal }
        for await (const piece of peers.download(nodeId, CHUNK_METHODS.index, question, options)) {
          watch.progress()
          pieces.push(piece)
          length += piece.length
          if (length > INDEX_BYTES_MAX)
            throw new SwarmError('INVALID_ARGUMENT', 'index is too large')
        }
        const encoded = await unpackAll(Buffer.concat(pieces))
        if (sha256(encoded) === indexDigest && decodeIndex(encoded).sizes.length > 0) return encoded
        log.warn({ peer: nodeId, layer: diffId }, 'peer sent another index')
      } catch (error) {
        if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
        log.debug({ peer: nodeId, err: errorText(error) }, 'index of a layer did not come')
      }
    }
    return undefined
  }

  #shuffled(nodeIds: readonly string[]): string[] {
    const { random } = this.#components
    const keyed = nodeIds.map((nodeId) => ({ nodeId, key: random.integer(2 ** 32) }))
    return keyed.toSorted((a, b) => a.key - b.key).map(({ nodeId }) => nodeId)
  }
}

/** The index that most name. */
function commonest(answers: Iterable<NonNullable<LayerAnswer>>): Digest | undefined {
  const counts = new Map<Digest, number>()
  for (const { indexDigest } of answers) {
    counts.set(indexDigest, (counts.get(indexDigest) ?? 0) + 1)
  }
  return [...counts].toSorted(([, a], [, b]) => b - a)[0]?.[0]
}

async function namesIn(directory: string): Promise<readonly string[]> {
  try {
    return await readdir(directory)
  } catch (error) {
    if (systemCode(error) === 'ENOENT') return []
    throw error
  }
}
