/**
 * Buffers a program's output for a client, and slows the program down when the client is slow.
 *
 * The output passes through a helper (conmon, or `runc exec` with a terminal) that blocks while we
 * do not read, and a blocked helper does not reap the program. `kill`, `stop` and `rm -f` would
 * then wait for the client. To avoid that, back-pressure is released when the program exits, and
 * the output that is still in the kernel's buffers is read into memory.
 */
import { PassThrough } from 'node:stream'
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'

/**
 * Maximum size of each stream's buffer; the streams end if it is exceeded. Only a process that
 * outlives the program and keeps writing to its output can reach it.
 */
const BUFFER_BYTES_MAX = 16 * 1024 * 1024

/** How often to check whether a blocked program has exited. */
const EXIT_POLL_MS = 50

/**
 * @limit logs Wait for more output after an exec process has exited. As in Docker, later output of
 * its background processes is lost.
 */
const LINGER_MS = 2_000

/** The socket or terminal that delivers the output. */
export interface OutputSource {
  readonly hasTerminal: boolean
  /** If true, it is not an error to lose the output of processes that outlive the program. */
  readonly mayDropLateOutput?: boolean
  setPaused(isPaused: boolean): void
  hasExited(): boolean
  close(): void
}

/** The output streams of one session. They fail with an error if any output was lost. */
export class ProcessOutput {
  readonly output: PassThrough
  /** The stderr stream. Undefined if the process has a terminal. */
  readonly errors: PassThrough | undefined
  readonly #clock: Clock
  readonly #source: OutputSource
  /** Set while the source is paused. */
  #exitPoll: Timer | undefined
  #linger: Timer | undefined
  #hasExited = false
  #hasEnded = false

  constructor(clock: Clock, source: OutputSource) {
    this.#clock = clock
    this.#source = source
    this.output = this.#newStream()
    this.errors = source.hasTerminal ? undefined : this.#newStream()
  }

  write(stream: 'stdout' | 'stderr', bytes: Uint8Array): void {
    const target = stream === 'stderr' ? (this.errors ?? this.output) : this.output
    if (!target.writable || bytes.length === 0 || target.write(bytes)) return
    if (target.writableLength > BUFFER_BYTES_MAX) {
      const message = 'a process that outlived the program writes faster than the client reads'
      // An error would also discard the program's own output, which is still in the buffer.
      if (this.#source.mayDropLateOutput === true) this.end()
      else this.end(new SwarmError('RESOURCE_EXHAUSTED', message))
    } else if (this.#exitPoll === undefined && !this.#hasExited) {
      this.#source.setPaused(true)
      this.#pollExit()
    }
  }

  /** Releases the back-pressure without waiting for the next poll. */
  onExit(): void {
    this.#hasExited = true
    this.#resume()
  }

  /**
   * Like {@link onExit}, but also ends the output after `LINGER_MS`, because a background process
   * that the program leaves behind may keep the source open.
   */
  endAfterLinger(): void {
    if (this.#hasEnded) return
    this.onExit()
    // If the event loop stalls, the timer fires before the source is read, so yield once more.
    this.#linger = this.#clock.after(LINGER_MS, () => setImmediate(() => this.end()))
  }

  /** Closes the source. Without an error, the client can still read what is buffered. */
  end(error?: Error): void {
    this.#hasEnded = true
    this.#linger?.cancel()
    this.#exitPoll?.cancel()
    this.#exitPoll = undefined
    this.#source.close()
    for (const stream of [this.output, this.errors]) {
      if (error === undefined) stream?.end()
      else stream?.destroy(error)
    }
  }

  #newStream(): PassThrough {
    const stream = new PassThrough()
    stream.on('drain', () => {
      if (!this.output.writableNeedDrain && this.errors?.writableNeedDrain !== true) this.#resume()
    })
    // The empty error handler loses nothing: a reader that starts later finds the error in
    // `stream.errored`.
    return stream.on('error', () => {})
  }

  #pollExit(): void {
    this.#exitPoll = this.#clock.after(EXIT_POLL_MS, () => {
      if (this.#source.hasExited()) this.onExit()
      else this.#pollExit()
    })
  }

  #resume(): void {
    if (this.#exitPoll === undefined) return
    this.#exitPoll.cancel()
    this.#exitPoll = undefined
    this.#source.setPaused(false)
  }
}
