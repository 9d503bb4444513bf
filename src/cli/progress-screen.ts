/** The display of commands that wait for services or images. */
import { printableLine } from '../base/printable.ts'
import { Canvas } from './output/canvas.ts'
import type { Console } from './parser/command.ts'

/**
 * Maximum number of times the same line is printed without a terminal. A task in a restart loop
 * would otherwise repeat it forever.
 */
const LINE_REPETITIONS_MAX = 3

/** Without a terminal, image fetches are reported at this interval, and shorter ones not at all. */
const FETCH_REPORT_INTERVAL_MS = 5000

/**
 * Displays progress. On a terminal it redraws in place; otherwise it prints each line when it
 * changes.
 */
export class Screen {
  readonly #console: Console
  readonly #quiet: boolean
  readonly #canvas: Canvas
  /** The most recently displayed lines. */
  #lastLines: string[] = []
  #verifyLine = ''
  #fetchLines: readonly string[] = []
  /** When the fetches were first seen or last printed. Undefined while there are none. */
  #fetchesShownMs: number | undefined
  /** Number of times each line has been printed. */
  readonly #printCounts = new Map<string, number>()
  #lastPrinted = ''

  constructor(console: Console, quiet: boolean) {
    this.#console = console
    this.#canvas = new Canvas(console)
    this.#quiet = quiet
  }

  /** The summary line, which is the first line of the most recent output. */
  get summary(): string {
    return this.#lastLines[0] ?? ''
  }

  /**
   * Shows the final "verify" line. Without a terminal, a countdown is printed only once; the next
   * line reports that the service has converged or that a task has stopped.
   */
  showVerification(text: string, options: { readonly isCountdown: boolean }): void {
    const line = `verify: ${text}`
    if (this.#quiet || line === this.#verifyLine) return
    const isRepeat = options.isCountdown && this.#verifyLine !== ''
    this.#verifyLine = line
    if (this.#console.isTerminal) this.#redraw(this.#lastLines)
    else if (!isRepeat) this.#print(line)
  }

  /** Shows the progress of image fetches below the other lines. */
  showFetches(lines: readonly string[], nowMs: number): void {
    if (this.#quiet) return
    const hasChanged = lines.join('\n') !== this.#fetchLines.join('\n')
    this.#fetchLines = lines
    if (this.#console.isTerminal) {
      if (hasChanged) this.#redraw(this.#lastLines)
      return
    }
    this.#fetchesShownMs = lines.length === 0 ? undefined : (this.#fetchesShownMs ?? nowMs)
    if (nowMs - (this.#fetchesShownMs ?? nowMs) < FETCH_REPORT_INTERVAL_MS) return
    this.#fetchesShownMs = nowMs
    for (const line of lines) this.#print(line)
  }

  /** Stops redrawing and leaves the current output on the terminal. */
  finish(): void {
    this.#canvas.release()
  }

  /** Replaces the previous output. The first line is the summary. */
  show(lines: readonly string[]): void {
    const changed = lines.filter((line, index) => line !== this.#lastLines[index])
    if (this.#quiet || changed.length === 0) return
    const isNewSummary = lines[0] !== this.#lastLines[0]
    if (isNewSummary) this.#verifyLine = ''
    this.#lastLines = [...lines]
    if (this.#console.isTerminal) this.#redraw(lines)
    else for (const line of changed) if (isInformative(line)) this.#print(line)
  }

  #print(line: string): void {
    const count = (this.#printCounts.get(line) ?? 0) + 1
    this.#printCounts.set(line, count)
    const shouldPrint = line !== this.#lastPrinted && count <= LINE_REPETITIONS_MAX
    this.#lastPrinted = line
    if (shouldPrint) this.#console.write(`${printableLine(line)}\n`)
  }

  #redraw(lines: readonly string[]): void {
    const verification = this.#verifyLine === '' ? [] : [this.#verifyLine]
    this.#canvas.draw([...lines, ...this.#fetchLines, ...verification])
  }
}

/**
 * Returns whether a line is worth printing without a terminal. Counts and errors are, but progress
 * bars would only be noise.
 */
function isInformative(line: string): boolean {
  return line.startsWith('overall') || !(line.endsWith(']') || line.endsWith(': '))
}
