/**
 * Measures the progress of fetching one image. Sizes are those in the image's manifest, so the
 * total stays the same whichever way a layer arrives, and chunks that the node already had count as
 * done.
 */
import { digestHex, type Digest } from './oci/digest.ts'
import type { ImageFetch, ProgressHandler } from './interfaces.ts'

/** A layer that the node lacks. */
export interface MissingLayer {
  readonly digest: Digest
  readonly diffId: Digest
  readonly size: number
}

/** The state of a layer that peers are sending. */
export interface LayerTransfer {
  /** The part that has arrived, from 0 to 1. */
  readonly fraction: number
  readonly nodeIds: readonly string[]
}

type Measure = (layer: MissingLayer) => LayerTransfer | undefined

export class FetchProgress {
  readonly #measure: Measure
  readonly #layers = new Map<Digest, MissingLayer>()
  /** Bytes of the layers that are complete or come from a registry. */
  readonly #doneBytes = new Map<Digest, number>()
  #registry: string | undefined

  /** Transfers from peers are measured only when someone asks, by calling `measure`. */
  constructor(measure: Measure) {
    this.#measure = measure
  }

  expect(layers: readonly MissingLayer[]): void {
    for (const layer of layers) this.#layers.set(layer.digest, layer)
  }

  complete({ digest, size }: MissingLayer): void {
    this.#doneBytes.set(digest, size)
  }

  /** Returns the handler for the progress messages of a pull from `host`. */
  followRegistry(host: string): ProgressHandler {
    this.#registry = host
    return ({ id, progress }) => {
      if (id === undefined || progress === undefined) return
      const layer = this.#layers.keys().find((digest) => digestHex(digest).startsWith(id))
      if (layer !== undefined) this.#doneBytes.set(layer, progress.current)
    }
  }

  /** Returns undefined until the manifest has arrived. */
  report(): ImageFetch | undefined {
    if (this.#layers.size === 0) return undefined
    const nodeIds = new Set<string>()
    let [doneBytes, totalBytes] = [0, 0]
    for (const layer of this.#layers.values()) {
      const transfer = this.#measure(layer)
      const fromPeers = Math.round((transfer?.fraction ?? 0) * layer.size)
      doneBytes += this.#doneBytes.get(layer.digest) ?? fromPeers
      totalBytes += layer.size
      for (const nodeId of transfer?.nodeIds ?? []) nodeIds.add(nodeId)
    }
    return { doneBytes, totalBytes, nodeIds: [...nodeIds], registry: this.#registry }
  }
}
