/**
 * The data key in a file on a manager's disk (mode 0600). Without the `managerKeys` feature, this
 * is the only place where a manager keeps the key. The first node of a swarm also uses the file
 * until its record is in the log. `data-key-exchange.ts` fetches the key and removes the file.
 */
import { join } from 'node:path'
import { removeDurably } from '../../host/files/durable-directory.ts'
import { erasingOldContent } from '../../identity/key-file.ts'
import { readDataKey, writeDataKey } from '../../identity/sealing.ts'

const DATA_KEY_FILE = 'data.key'

export class DataKeyFile {
  readonly #path: string
  #key: Uint8Array | undefined
  readonly #removeListeners: (() => void)[] = []

  private constructor(path: string, key: Uint8Array | undefined) {
    this.#path = path
    this.#key = key
  }

  /** Reads the file in `directory`, if there is one. @throws STORAGE_CORRUPT */
  static async open(directory: string): Promise<DataKeyFile> {
    const path = join(directory, DATA_KEY_FILE)
    return new DataKeyFile(path, await readDataKey(path))
  }

  /** The data key, or undefined if there is no file. */
  get key(): Uint8Array | undefined {
    return this.#key
  }

  async write(key: Uint8Array): Promise<void> {
    await writeDataKey(this.#path, key)
    this.#key = key
  }

  /** Called when this node has become a worker, or once the log holds the key for it. */
  async remove(): Promise<void> {
    await erasingOldContent(this.#path, () => removeDurably(this.#path))
    this.#key = undefined
    for (const listener of this.#removeListeners) listener()
  }

  /** Registers a callback so that the owner can discard anything it decrypted with the key. */
  onRemove(listener: () => void): void {
    this.#removeListeners.push(listener)
  }
}
