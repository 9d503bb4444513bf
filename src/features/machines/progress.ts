/** Shows what `skein machine` is doing on several machines concurrently. */
import { Canvas } from '../../cli/output/canvas.ts'
import { ApiError, ConnectionError } from '../../client/connection.ts'
import { isSwarmError } from '../../base/errors.ts'
import { printableLine } from '../../base/printable.ts'
import { CommandError, type Console } from '../../cli/parser/command.ts'

/** How often a status is redrawn on a terminal, and printed without one. */
const REDRAW_INTERVAL_MS = 100
const PRINT_INTERVAL_MS = 5000

/** The progress of one machine. Each line starts with the machine's name. */
export interface Reporter {
  /** Prints a line that stays. */
  step(text: string): void
  /** Shows a line that the next call replaces. */
  status(text: string): void
  warn(text: string): void
  /** Prints an expected error. @throws `error` if it is a bug or the user pressed Ctrl-C */
  fail(error: unknown): void
}

export class Progress {
  readonly #console: Console
  readonly #canvas: Canvas
  readonly #statuses = new Map<string, string>()

  constructor(console: Console) {
    this.#console = console
    this.#canvas = new Canvas(console)
  }

  reporter(name: string): Reporter {
    let shown = { text: '', atMs: -Infinity }
    const print = (stream: 'write' | 'writeError', text: string): void => {
      shown = { text: '', atMs: this.#console.isTerminal ? -Infinity : performance.now() }
      this.#print(stream, name, text)
    }
    return {
      step: (text) => print('write', printableLine(text)),
      warn: (text) => print('writeError', `WARNING: ${text}`),
      fail: (error) => {
        if (!isExpected(error)) throw error
        const advice =
          error instanceof ConnectionError ? '\nRun the command again to continue.' : ''
        print('writeError', (error.message + advice).replaceAll('\n', '\n  '))
      },
      status: (text) => {
        const { isTerminal } = this.#console
        const intervalMs = isTerminal ? REDRAW_INTERVAL_MS : PRINT_INTERVAL_MS
        if (text === shown.text || performance.now() - shown.atMs < intervalMs) return
        shown = { text, atMs: performance.now() }
        if (!isTerminal) return this.#print('write', name, printableLine(text))
        this.#statuses.set(name, `${name}: ${text}`)
        this.#canvas.draw([...this.#statuses.values()])
      },
    }
  }

  /** Prints a line above the statuses, and ends the machine's own status. */
  #print(stream: 'write' | 'writeError', name: string, text: string): void {
    if (this.#statuses.size > 0) this.#canvas.draw([])
    this.#statuses.delete(name)
    this.#console[stream](`${name}: ${text}\n`)
    if (this.#statuses.size > 0) this.#canvas.draw([...this.#statuses.values()])
  }
}

export const EXIT_INTERRUPTED = 130

function isExpected(error: unknown): error is Error {
  if (error instanceof CommandError) return error.exitCode !== EXIT_INTERRUPTED
  return error instanceof ApiError || error instanceof ConnectionError || isSwarmError(error)
}
