/** Writes to a process that may not be reading, without blocking a thread. */
import { Writable } from 'node:stream'
import { setTimeout as wait } from 'node:timers/promises'
import { callbackify } from 'node:util'

/** Delay before retrying when the process is not reading. */
const RETRY_MS = 10

interface WriteTarget {
  /** Writes as many bytes as possible and returns their number, which may be 0. */
  readonly write: (bytes: Uint8Array) => number
  /** Signals the end of input. */
  readonly end?: () => void
}

/**
 * Returns a stream that retries each write until the process has accepted all of it. `write` must
 * throw once the process is gone.
 */
export function nonBlockingWriter({ write: writeSome, end }: WriteTarget): Writable {
  const writeAll = async (chunk: Uint8Array): Promise<void> => {
    for (let offset = 0; offset < chunk.length;) {
      const written = writeSome(chunk.subarray(offset))
      offset += written
      if (written === 0) await wait(RETRY_MS, undefined, { ref: false })
    }
  }
  const write = callbackify(writeAll)
  return new Writable({
    write: (chunk: Uint8Array, _encoding, done) => write(chunk, (error) => done(error)),
    final: (done) => {
      end?.()
      done()
    },
  })
}
