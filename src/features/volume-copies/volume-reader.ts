/** Reads ranges of a volume's files, without following links out of the volume. */
import { SMALL_FILE_BYTES, inspectFiles } from '../../host/files/file-inspection.ts'
import { Directory, ignoreUnresolved, openFile } from '../../host/files/rooted-files.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'
import { splitPath } from '../../volumes/scanning/manifest.ts'
import { BufferedFile } from './buffered-file.ts'

/** Limits the memory for files that are read together. */
const GROUP_BYTES_MAX = 1 << 20

/** Small files of one directory. */
interface FileGroup {
  readonly parent: string
  readonly names: string[]
  sizeBytes: number
}

/** Keeps the last file open. Calls must not overlap. */
export class VolumeReader implements AsyncDisposable {
  readonly #root: string
  #current: { readonly path: string; readonly file: BufferedFile | undefined } | undefined
  /** The expected files that have not been read yet, by path. */
  readonly #groups = new Map<string, FileGroup>()
  /** The files of the last group, by path. */
  readonly #contents = new Map<string, Buffer>()

  constructor(root: string) {
    this.#root = root
  }

  /** Announces the files that will be read, in order, so that small ones can be read together. */
  expect(entries: readonly Entry[]): void {
    let group: FileGroup | undefined
    for (const { path, sizeBytes } of entries) {
      if (sizeBytes > SMALL_FILE_BYTES || this.#groups.has(path)) continue
      const { parent, name } = splitPath(path)
      if (group?.parent !== parent || group.sizeBytes > GROUP_BYTES_MAX)
        group = { parent, names: [], sizeBytes: 0 }
      group.names.push(name)
      group.sizeBytes += sizeBytes
      this.#groups.set(path, group)
    }
  }

  /** Fills `buffer`. A file that is missing or too short reads as zeros, so verify the result. */
  async read(path: string, buffer: Buffer, position: number): Promise<Buffer> {
    const group = this.#groups.get(path)
    if (group !== undefined) await this.#readGroup(group)
    const content = this.#contents.get(path)
    if (content !== undefined)
      return buffer.fill(0, content.copy(buffer, 0, Math.min(position, content.length)))
    if (this.#current?.path !== path) {
      await this[Symbol.asyncDispose]()
      await using root = await Directory.openRoot(this.#root)
      await using location = await root.find(path, { followsLast: false }).catch(ignoreUnresolved)
      const handle = location && (await openFile(location))
      this.#current = { path, file: handle && new BufferedFile(handle) }
    }
    const { file } = this.#current
    return file === undefined ? buffer.fill(0) : await file.read(buffer, position)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const file = this.#current?.file
    this.#current = undefined
    await file?.[Symbol.asyncDispose]()
  }

  async #readGroup({ parent, names }: FileGroup): Promise<void> {
    this.#contents.clear()
    for (const name of names) this.#groups.delete(`${parent}/${name}`)
    await using root = await Directory.openRoot(this.#root)
    await using directory = await root.findDirectory(parent).catch(ignoreUnresolved)
    if (directory === undefined) return
    for await (const files of inspectFiles(directory, names, { readsContent: true })) {
      for (const { name, content } of files)
        if (content !== undefined) this.#contents.set(`${parent}/${name}`, content)
    }
  }
}
