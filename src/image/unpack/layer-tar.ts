/** Processes a layer's tar: writes its files and builds its chunk index. */
import type { Directory } from '../../host/files/rooted-files.ts'
import { IndexBuilder } from '../chunks/index-builder.ts'
import type { LayerIndex } from '../chunks/layer-index.ts'
import type { ChunkLocations } from '../chunks/chunk-locations.ts'
import { TarReader, type TarLimits } from '../../formats/tar/tar-reader.ts'
import { LayerFinder } from './layer-finder.ts'
import { LayerWriter, type WriterOptions } from './layer-writer.ts'
import type { UnpackSummary } from './protocol.ts'

interface LayerDestination {
  /** The layer's directory. */
  readonly root: Directory
  /** An open, empty file for the tar metadata. */
  readonly metadataFile: number
  /** If true, the files already exist and only the index is built. */
  readonly indexOnly?: boolean | undefined
}

export interface AppliedTar {
  readonly summary: Omit<UnpackSummary, 'tarBytes'>
  /** Undefined if the archive overwrites its own files, since their earlier content is lost. */
  readonly chunkInfo?: { readonly index: LayerIndex; readonly locations: ChunkLocations }
}

/** Applies one tar incrementally. */
export class LayerTar implements AsyncDisposable {
  readonly #writer: LayerWriter | LayerFinder
  readonly #reader: TarReader
  readonly #builder: IndexBuilder

  constructor(
    { root, metadataFile, indexOnly }: LayerDestination,
    options: WriterOptions & TarLimits,
  ) {
    this.#writer = indexOnly === true ? new LayerFinder(root) : new LayerWriter(options, root)
    this.#reader = new TarReader(options)
    this.#builder = new IndexBuilder(metadataFile)
  }

  /** @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, system errors */
  async push(piece: Uint8Array): Promise<void> {
    const [writer, builder] = [this.#writer, this.#builder]
    /** Number of bytes of `piece` already passed to the builder. */
    let consumed = 0
    for (const event of this.#reader.push(piece)) {
      switch (event.type) {
        case 'entry':
          await writer.begin(event.entry)
          break
        case 'data': {
          const file = writer.plainFile
          if (file !== undefined) {
            const start = event.bytes.byteOffset - piece.byteOffset
            builder.addMetadata(piece.subarray(consumed, start))
            builder.addContent(event.bytes, file)
            consumed = start + event.bytes.length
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
    builder.addMetadata(piece.subarray(consumed))
  }

  /**
   * Call at the end of the tar.
   * @throws INVALID_ARGUMENT if it is truncated
   */
  async finish(): Promise<AppliedTar> {
    this.#reader.finish()
    const summary = await this.#writer.finish()
    return this.#writer.hasReplaced ? { summary } : { summary, chunkInfo: this.#builder.finish() }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#writer[Symbol.asyncDispose]()
  }
}
