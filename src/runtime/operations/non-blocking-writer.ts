/** Writes to a program that may not read for now, without a thread that waits for it. */
import { Writable } from 'node:stream'
import { setTimeout as wait } from 'node:timers/promises'
import { callbackify } from 'node:util'

/** Pause before a program that does not read is offered more, milliseconds. */
const RETRY_MS = 10

/** Where the bytes go. */
interface PatientTarget {
  /** How many bytes it took of these, perhaps none. */
  readonly take: (bytes: Uint8Array) => number
  /** Nothing more will come. */
  readonly end?: () => void
}

/** Waits as long as the program does; `take` says when there is none any more by an error. */
export function patientWriter({ take, end }: PatientTarget): Writable {
  const writeAll = async (chunk: Uint8Array): Promise<void> => {
    for (let offset = 0; offset < chunk.length;) {
      const taken = take(chunk.subarray(offset))
      offset += taken
      if (taken === 0) await wait(RETRY_MS, undefined, { ref: false })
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
