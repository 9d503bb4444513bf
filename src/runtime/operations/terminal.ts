/** Terminals for programs beside a container's first one (`native/terminal.c`). */
import { closeSync, constants, openSync, readSync, writeSync } from 'node:fs'
import type { Writable } from 'node:stream'
import { ReadStream } from 'node:tty'
import { SwarmError, errorText } from '../../base/errors.ts'
import { ADDON_PATH, loadAddon } from '../../host/program-files.ts'
import type { TerminalSize } from './process-session.ts'
import { hasErrno } from '../../base/json-file.ts'
import { patientWriter } from './non-blocking-writer.ts'

/** Ctrl-D */
const END_OF_INPUT = Uint8Array.of(4)

const READ_BYTES = 4096

interface Terminals {
  /** Ours and the program's side. */
  openTerminal(): readonly [number, number]
  /** 0, or the `errno` for which it could not. */
  resizeTerminal(descriptor: number, rows: number, columns: number): number
}

/** One that a program of ours is to have. */
export class Terminal {
  /** The program's side; given away and then closed by {@link handOver}. */
  readonly descriptor: number
  /** What the program writes. Fails with EIO when it has ended. Who destroys it hangs up. */
  readonly output: ReadStream
  readonly input: Writable
  readonly #terminals: Terminals
  readonly #own: number

  private constructor(terminals: Terminals, size: TerminalSize) {
    this.#terminals = terminals
    const [own, descriptor] = terminals.openTerminal()
    this.#own = own
    this.descriptor = descriptor
    this.output = new ReadStream(own)
    // Not its own `write`: that waits, with all of this process, for a program that does not read.
    this.input = patientWriter({
      take: (bytes) => this.#take(bytes),
      // A terminal has no other end: a shell that nobody types into any more ends by it.
      end: () => void this.#take(END_OF_INPUT),
    })
    this.resize(size)
  }

  /** @throws UNAVAILABLE where there are none, with the reason */
  static open(size: TerminalSize): Terminal {
    try {
      return new Terminal(loadAddon(ADDON_PATH) as Terminals, size)
    } catch (cause) {
      const [reason] = errorText(cause).split('\n')
      const message = `this node cannot give programs a terminal: ${reason}; go on without one`
      throw new SwarmError('UNAVAILABLE', message, { cause })
    }
  }

  /** The program has its side. */
  handOver(): void {
    closeSync(this.descriptor)
  }

  resize({ rows, columns }: TerminalSize): void {
    if (!this.output.destroyed) this.#terminals.resizeTerminal(this.#own, rows, columns)
  }

  /**
   * Reads what is left when {@link output} emits `end`. libuv takes a short read after a hang-up
   * for the end, but a terminal returns at most 4 KiB at a time.
   * @yields the rest of the program's output
   */
  *readRest(): Generator<Uint8Array> {
    try {
      for (;;) {
        const buffer = Buffer.alloc(READ_BYTES)
        const length = readSync(this.#own, buffer)
        if (length === 0) return
        yield buffer.subarray(0, length)
      }
    } catch (error) {
      if (!hasErrno(error, 'EIO', 'EAGAIN')) throw error
    }
  }

  #take(bytes: Uint8Array): number {
    if (this.output.destroyed) return bytes.length
    try {
      return writeSync(this.#own, bytes)
    } catch (error) {
      if (hasErrno(error, 'EAGAIN')) return 0
      throw error
    }
  }
}

/**
 * Sets the size of the terminal that is the standard input of a process, as when the runtime gave
 * the program one of its own. Does nothing when there is none.
 */
export function resizeTerminalOf(pid: number, { rows, columns }: TerminalSize): void {
  let descriptor
  try {
    const flags = constants.O_RDWR | constants.O_NOCTTY | constants.O_NONBLOCK
    descriptor = openSync(`/proc/${pid}/fd/0`, flags)
  } catch {
    // It has ended, or reads something that cannot be opened so: no terminal.
    return
  }
  const terminals = loadAddon(ADDON_PATH) as Terminals
  terminals.resizeTerminal(descriptor, rows, columns)
  closeSync(descriptor)
}
