/**
 * Lets the requests that send the same frame at the same time share it, so that a crowd of nodes
 * costs the sender one compression and one buffer. A frame is dropped when its last user is done.
 */
import type { Frame } from './frame.ts'

interface Entry {
  readonly frame: Promise<Frame>
  users: number
}

export class SharedFrames {
  readonly #entries = new Map<string, Entry>()

  /** Calls `build` unless the frame for `key` is in use. The caller must await the frame. */
  use(key: string, build: () => Promise<Frame>): Disposable & Pick<Entry, 'frame'> {
    const entry = this.#entries.get(key) ?? { frame: build(), users: 0 }
    this.#entries.set(key, entry)
    entry.users += 1
    return {
      frame: entry.frame,
      [Symbol.dispose]: () => {
        entry.users -= 1
        if (entry.users === 0) this.#entries.delete(key)
      },
    }
  }
}
