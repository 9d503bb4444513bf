/** Pseudo-terminals for exec processes (`native/terminal.c`). */
import { closeSync, constants, openSync, readSync, writeSync } from 'node:fs'
import type { Writable } from 'node:stream'
import { ReadStream } from 'node:tty'
import { SwarmError, errorText } from '../../base/errors.ts'
import { ADDON_PATH, loadAddon } from '../../host/program-files.ts'
import type { TerminalSize } from './process-session.ts'
import { hasErrno } from '../../base/json-file.ts'
import { nonBlockingWriter } from './non-blocking-writer.ts'

/** Ctrl-D */
const END_OF_INPUT = Uint8Array.of(4)

const READ_BYTES = 4096

interface TerminalAddon {
  /** Returns the descriptors of our side and of the process's side. */
  openTerminal(): readonly [number, number]
  /** Returns 0, or the `errno` on failure. */
  resizeTerminal(descriptor: number, rows: number, columns: number): number
}

/** A pseudo-terminal for a child process. */
export class Terminal {
  /** The process's side. Pass it to the child, then close it with {@link closeChildSide}. */
  readonly descriptor: number
  /**
   * The process's output. It fails with EIO once the process has exited. Destroying this stream
   * hangs up the terminal.
   */
  readonly output: ReadStream
  readonly input: Writable
  readonly #addon: TerminalAddon
  readonly #master: number

  private constructor(addon: TerminalAddon, size: TerminalSize) {
    this.#addon = addon
    const [master, descriptor] = addon.openTerminal()
    this.#master = master
    this.descriptor = descriptor
    this.output = new ReadStream(master)
    // The stream's own `write` would block the whole daemon while the process is not reading.
    this.input = nonBlockingWriter({
      write: (bytes) => this.#write(bytes),
      // A terminal cannot be half-closed, so send Ctrl-D, which makes a shell exit.
      end: () => void this.#write(END_OF_INPUT),
    })
    this.resize(size)
  }

  /** @throws UNAVAILABLE with the reason if terminals are not available */
  static open(size: TerminalSize): Terminal {
    try {
      return new Terminal(loadAddon(ADDON_PATH) as TerminalAddon, size)
    } catch (cause) {
      const [reason] = errorText(cause).split('\n')
      const message = `this node cannot allocate a terminal: ${reason}; run the command without one`
      throw new SwarmError('UNAVAILABLE', message)
    }
  }

  /** Closes our copy of the process's side once the child has inherited it. */
  closeChildSide(): void {
    closeSync(this.descriptor)
  }

  resize({ rows, columns }: TerminalSize): void {
    if (!this.output.destroyed) this.#addon.resizeTerminal(this.#master, rows, columns)
  }

  /**
   * Reads the remaining output after {@link output} emits `end`. libuv treats a short read after a
   * hang-up as the end of the stream, but a terminal returns at most 4 KiB at a time, so more
   * output may be waiting.
   * @yields the rest of the program's output
   */
  *readRemaining(): Generator<Uint8Array> {
    try {
      for (;;) {
        const buffer = Buffer.alloc(READ_BYTES)
        const length = readSync(this.#master, buffer)
        if (length === 0) return
        yield buffer.subarray(0, length)
      }
    } catch (error) {
      if (!hasErrno(error, 'EIO', 'EAGAIN')) throw error
    }
  }

  #write(bytes: Uint8Array): number {
    if (this.output.destroyed) return bytes.length
    try {
      return writeSync(this.#master, bytes)
    } catch (error) {
      if (hasErrno(error, 'EAGAIN')) return 0
      throw error
    }
  }
}

/**
 * Resizes the terminal on a process's stdin, for processes that got their terminal from the
 * runtime. Does nothing if stdin is not a terminal.
 */
export function resizeProcessTerminal(pid: number, { rows, columns }: TerminalSize): void {
  let descriptor
  try {
    const flags = constants.O_RDWR | constants.O_NOCTTY | constants.O_NONBLOCK
    descriptor = openSync(`/proc/${pid}/fd/0`, flags)
  } catch {
    // The process has exited, or its stdin cannot be opened this way and so is not a terminal.
    return
  }
  const addon = loadAddon(ADDON_PATH) as TerminalAddon
  addon.resizeTerminal(descriptor, rows, columns)
  closeSync(descriptor)
}
