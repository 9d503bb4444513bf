/** Takes the tar of a layer apart: files are written, and the whole is described as chunks. */
import type { Directory } from '../../host/files/rooted-files.ts'
import { IndexBuilder } from '../chunks/index-builder.ts'
import type { LayerIndex } from '../chunks/layer-index.ts'
import type { ChunkLocations } from '../chunks/chunk-locations.ts'
import { TarReader } from '../../formats/tar/tar-reader.ts'
import type { TarLimits } from '../../formats/tar/tar-reader.ts'
import { LayerFinder } from './layer-finder.ts'
import { LayerWriter } from './layer-writer.ts'
import type { WriterOptions } from './layer-writer.ts'
import type { UnpackSummary } from './protocol.ts'

/** Where the parts go. */
interface LayerPlace {
  /** The layer's directory. */
  readonly root: Directory
  /** An open, empty file for what the layer's files do not hold. */
  readonly restFile: number
  /** The files are there: nothing is written. */
  readonly isThere?: boolean | undefined
}

/** What came of a tar. */
export interface AppliedTar {
  readonly summary: Omit<UnpackSummary, 'tarBytes'>
  /** Absent when the archive replaces files of its own: what those held is gone. */
  readonly description?: { readonly index: LayerIndex; readonly places: ChunkLocations }
}

/** Applies one tar, which comes in pieces. */
export class LayerTar implements AsyncDisposable {
  readonly #writer: LayerWriter | LayerFinder
  readonly #reader: TarReader
  readonly #builder: IndexBuilder

  constructor({ root, restFile, isThere }: LayerPlace, options: WriterOptions & TarLimits) {
    this.#writer = isThere === true ? new LayerFinder(root) : new LayerWriter(options, root)
    this.#reader = new TarReader(options)
    this.#builder = new IndexBuilder(restFile)
  }

  /** @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, system errors */
  async push(piece: Uint8Array): Promise<void> {
    const [writer, builder] = [this.#writer, this.#builder]
    /** Bytes of `piece` that the builder has. */
    let taken = 0
    for (const event of this.#reader.push(piece)) {
      switch (event.type) {
        case 'entry':
          await writer.begin(event.entry)
          break
        case 'data': {
          const file = writer.plainFile
          if (file !== undefined) {
            const start = event.bytes.byteOffset - piece.byteOffset
            builder.metadata(piece.subarray(taken, start))
            builder.content(event.bytes, file)
            taken = start + event.bytes.length
          }
          await writer.write(event.bytes)
          break
        }
        case 'hole':
          writer.skip(event.sizeBytes)
          break
        case 'entryEnd':
          await writer.end()
          break
        default:
          event satisfies never
      }
    }
    builder.metadata(piece.subarray(taken))
  }

  /** The tar has ended. @throws INVALID_ARGUMENT when it is cut short */
  async finish(): Promise<AppliedTar> {
    this.#reader.finish()
    const summary = await this.#writer.finish()
    return this.#writer.hasReplaced ? { summary } : { summary, description: this.#builder.finish() }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#writer[Symbol.asyncDispose]()
  }
}
