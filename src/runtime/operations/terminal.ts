/** Pseudo-terminals for exec processes (`native/terminal.c`). */
import { closeSync, constants, openSync, readSync, writeSync } from 'node:fs'
import type { Writable } from 'node:stream'
import { ReadStream } from 'node:tty'
import { SwarmError, errorText, hasErrno } from '../../base/errors.ts'
import type { TerminalSize } from './process-session.ts'
import { nonBlockingWriter } from './non-blocking-writer.ts'
import { requireAddon } from '../../host/addon.ts'

/** Ctrl-D */
const END_OF_INPUT = Uint8Array.of(4)

const READ_BYTES = 4096

/** The descriptors of our side and of the process's side. */
type TerminalSides = readonly [number, number]

interface TerminalAddon {
  openTerminal(): TerminalSides
  /** Returns the descriptor of a new listening socket. */
  openConsoleSocket(path: string): number
  /** Returns the terminal that was sent to a console socket, if any. */
  receiveTerminal(socket: number): TerminalSides | undefined
  /** Returns 0, or the `errno` on failure. */
  resizeTerminal(descriptor: number, rows: number, columns: number): number
}

/** A pseudo-terminal for a child process. */
export class Terminal {
  /** The process's side. See {@link closeChildSide}. */
  readonly descriptor: number
  /**
   * The process's output. It fails with EIO once every copy of the process's side is closed.
   * Destroying this stream hangs up the terminal.
   */
  readonly output: ReadStream
  readonly input: Writable
  readonly #addon: TerminalAddon
  readonly #master: number
  #isChildSideOpen = true

  constructor(addon: TerminalAddon, [master, descriptor]: TerminalSides) {
    this.#addon = addon
    this.#master = master
    this.descriptor = descriptor
    this.output = new ReadStream(master).once('close', () => this.closeChildSide())
    // The stream's own `write` would block the whole daemon while the process is not reading.
    this.input = nonBlockingWriter({
      write: (bytes) => this.#write(bytes),
      // A terminal cannot be half-closed, so send Ctrl-D, which makes a shell exit.
      end: () => void this.#write(END_OF_INPUT),
    })
  }

  /** @throws UNAVAILABLE with the reason if terminals are not available */
  static open(size: TerminalSize): Terminal {
    const terminal = withAddon((addon) => new Terminal(addon, addon.openTerminal()))
    terminal.resize(size)
    return terminal
  }

  /**
   * Closes our copy of the process's side, so that the output can end. Wait until the process has
   * exited, or one that redirects all its streams would be hung up.
   */
  closeChildSide(): void {
    if (this.#isChildSideOpen) closeSync(this.descriptor)
    this.#isChildSideOpen = false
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

/** The socket to which an OCI runtime sends the terminal that it creates (`--console-socket`). */
export class ConsoleSocket implements Disposable {
  readonly path: string
  readonly #descriptor: number

  /** @throws UNAVAILABLE with the reason if terminals are not available */
  constructor(path: string) {
    this.path = path
    this.#descriptor = withAddon((addon) => addon.openConsoleSocket(path))
  }

  /**
   * Returns the terminal, or undefined if the runtime has not sent it.
   * @throws UNAVAILABLE
   */
  receive(): Terminal | undefined {
    return withAddon((addon) => {
      const sides = addon.receiveTerminal(this.#descriptor)
      return sides && new Terminal(addon, sides)
    })
  }

  [Symbol.dispose](): void {
    closeSync(this.#descriptor)
  }
}

function withAddon<T>(allocate: (addon: TerminalAddon) => T): T {
  try {
    return allocate(requireAddon<TerminalAddon>())
  } catch (cause) {
    const [reason] = errorText(cause).split('\n')
    const message = `this node cannot allocate a terminal: ${reason}; run the command without one`
    throw new SwarmError('UNAVAILABLE', message)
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
  const addon = requireAddon<TerminalAddon>()
  addon.resizeTerminal(descriptor, rows, columns)
  closeSync(descriptor)
}
