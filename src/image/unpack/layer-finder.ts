/**
 * A stand-in for {@link LayerWriter} that locates the files of an already unpacked layer. It allows
 * a layer from an older release to be indexed without modifying files that containers use.
 */
import type { Directory } from '../../host/files/rooted-files.ts'
import { findEntry } from '../../host/files/tree-writer.ts'
import type { FileWithContent } from '../chunks/index-builder.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import type { LayerWriter } from './layer-writer.ts'

export class LayerFinder implements Pick<LayerWriter, keyof LayerWriter> {
  readonly #root: Directory
  readonly #found = new Set<string>()
  #file: FileWithContent | undefined
  #hasReplaced = false

  constructor(root: Directory) {
    this.#root = root
  }

  get plainFile(): FileWithContent | undefined {
    return this.#file
  }

  get hasReplaced(): boolean {
    return this.#hasReplaced
  }

  async begin({ type, path, sizeBytes, sparse }: TarEntry): Promise<void> {
    if (type !== 'file' || sizeBytes === 0) return
    await using location = await findEntry(this.#root, path)
    if (location === undefined) return
    this.#hasReplaced ||= this.#found.has(location.path)
    this.#found.add(location.path)
    const exists = location.stats?.isFile() === true
    if (exists && sparse === undefined) this.#file = { path: location.path, sizeBytes }
  }

  async write(): Promise<void> {
    // The content is already on disk.
  }

  skip(): void {
    // The hole is already on disk.
  }

  async end(): Promise<void> {
    this.#file = undefined
  }

  /** Returns an empty summary, since the layer's marker already has the real one. */
  async finish(): ReturnType<LayerWriter['finish']> {
    return {
      entries: 0,
      sizeBytes: 0,
      skippedDevices: 0,
      skippedXattrs: 0,
      plainMarks: 0,
      impliedDirectories: [],
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Nothing stays open between entries.
  }
}
