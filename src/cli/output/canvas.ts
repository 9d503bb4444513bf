/** Lines on a terminal that are drawn again in place, and bars in them. */
import { printableLine } from '../../base/printable.ts'
import type { Console } from '../parser/command.ts'
import { shortened } from './human.ts'

/** Width of a bar in characters. */
const BAR_WIDTH = 50

/** Draws one picture over the other. */
export class Canvas {
  readonly #console: Console
  /** Lines on the terminal that belong to this canvas. */
  #height = 0

  constructor(console: Console) {
    this.#console = console
  }

  /** Replaces the picture before. */
  draw(lines: readonly string[]): void {
    // A line that wraps would be two, and the next picture would be drawn over the wrong ones.
    const all = lines.map((line) => shortened(printableLine(line), this.#console.columns - 1))
    const up = this.#height === 0 ? '' : `\u001B[${this.#height}A`
    this.#console.write(
      up + all.map((line) => `\u001B[2K\r${line}\n`).join('') + '\u001B[0J',
      'verbatim',
    )
    this.#height = all.length
  }

  /** Leaves what is on the terminal where it is. */
  release(): void {
    this.#height = 0
  }
}

/** `[=====>    ]`, for a share from 0 to 1. */
export function barText(share: number): string {
  const filled = Math.min(BAR_WIDTH, Math.max(1, Math.round(BAR_WIDTH * share)))
  return `[${`${'='.repeat(filled - 1)}>`.padEnd(BAR_WIDTH)}]`
}
