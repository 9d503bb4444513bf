/** Redraws lines in place on a terminal, and renders progress bars. */
import { printableLine } from '../../base/printable.ts'
import type { Console } from '../parser/command.ts'
import { truncate } from './human.ts'

/** Width of a bar in characters. */
const BAR_WIDTH = 50

/** Draws each frame over the previous one. */
export class Canvas {
  readonly #console: Console
  /** Number of terminal lines that the last frame occupies. */
  #height = 0

  constructor(console: Console) {
    this.#console = console
  }

  /** Replaces the previous frame. */
  draw(lines: readonly string[]): void {
    // Truncate long lines. A wrapped line takes two rows, so the next frame would overwrite the
    // wrong rows.
    const rows = lines.map((line) => truncate(printableLine(line), this.#console.columns - 1))
    const cursorUp = this.#height === 0 ? '' : `\u001B[${this.#height}A`
    this.#console.write(
      cursorUp + rows.map((line) => `\u001B[2K\r${line}\n`).join('') + '\u001B[0J',
      'verbatim',
    )
    this.#height = rows.length
  }

  /** Stops redrawing and leaves the current frame on the terminal. */
  release(): void {
    this.#height = 0
  }
}

/** Renders a fraction between 0 and 1 as a progress bar: `[=====>    ]`. */
export function progressBar(fraction: number): string {
  const filled = Math.min(BAR_WIDTH, Math.max(1, Math.round(BAR_WIDTH * fraction)))
  return `[${`${'='.repeat(filled - 1)}>`.padEnd(BAR_WIDTH)}]`
}
