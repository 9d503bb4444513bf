/** Reads ranges of a volume's files, without following links out of the volume. */
import { Directory, ignoreUnresolved, openFile } from '../../host/files/rooted-files.ts'
import { BufferedFile } from './buffered-file.ts'

/** Keeps the last file open. Calls must not overlap. */
export class VolumeReader implements AsyncDisposable {
  readonly #root: string
  #current: { readonly path: string; readonly file: BufferedFile | undefined } | undefined

  constructor(root: string) {
    this.#root = root
  }

  /** Fills `buffer`. A file that is missing or too short reads as zeros, so verify the result. */
  async read(path: string, buffer: Buffer, position: number): Promise<Buffer> {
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
}
