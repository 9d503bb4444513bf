/** Reads ahead in a file, because a call to the thread pool costs more than copying a chunk. */
import type { FileHandle } from 'node:fs/promises'
import { readAt } from '../../volumes/scanning/segments.ts'

const WINDOW_BYTES = 512 << 10

/** Calls must not overlap. */
export class BufferedFile implements AsyncDisposable {
  readonly #file: FileHandle
  #window: { readonly start: number; readonly bytes: Buffer } | undefined
  /** Where the last read ended. Only consecutive reads fill the window. */
  #end: number | undefined

  /** Takes ownership of `file`. */
  constructor(file: FileHandle) {
    this.#file = file
  }

  /** Fills `buffer`, like {@link readAt}. */
  async read(buffer: Buffer, position: number): Promise<Buffer> {
    const gap = position - (this.#end ?? -Infinity)
    this.#end = position + buffer.length
    let window = this.#window
    if (
      window === undefined ||
      position < window.start ||
      this.#end > window.start + WINDOW_BYTES
    ) {
      if (gap < 0 || gap > buffer.length || buffer.length > WINDOW_BYTES)
        return await readAt(this.#file, buffer, position)
      const bytes = window?.bytes ?? Buffer.allocUnsafeSlow(WINDOW_BYTES)
      window = { start: position, bytes: await readAt(this.#file, bytes, position) }
      this.#window = window
    }
    window.bytes.copy(buffer, 0, position - window.start)
    return buffer
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#file.close()
  }
}
