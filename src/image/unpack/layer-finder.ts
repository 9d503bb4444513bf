/**
 * Finds the files of a layer that was unpacked before, in place of {@link LayerWriter}: so a layer
 * that an older release unpacked can be described without touching what containers use.
 */
import type { Directory } from '../../host/files/rooted-files.ts'
import { findEntry } from '../../host/files/tree-writer.ts'
import type { FileWithContent } from '../chunks/index-builder.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import type { LayerWriter } from './layer-writer.ts'

/** Writes nothing. */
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
    await using place = await findEntry(this.#root, path)
    if (place === undefined) return
    this.#hasReplaced ||= this.#found.has(place.path)
    this.#found.add(place.path)
    const isThere = place.stats?.isFile() === true
    if (isThere && sparse === undefined) this.#file = { path: place.path, sizeBytes }
  }

  async write(): Promise<void> {
    // It is there.
  }

  skip(): void {
    // It is there.
  }

  async end(): Promise<void> {
    this.#file = undefined
  }

  /** What is known of the layer already says more. */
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
