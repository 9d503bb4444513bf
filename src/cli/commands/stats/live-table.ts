/**
 * A table that is redrawn in place. It is cut to the terminal's size, because lines that wrap or
 * scroll away cannot be redrawn.
 */
import { Canvas } from '../../output/canvas.ts'
import { tableText, type Row } from '../../output/table.ts'
import type { Console } from '../../parser/command.ts'
import type { Columns } from './stats-rows.ts'

/** Only this many warnings are shown, which leaves room for the table. */
const WARNINGS_MAX = 3
const COLUMNS_MIN = 2
const LINES_MIN = 3
const CLEAR_SCREEN = '\u001B[H\u001B[2J'

export class LiveTable {
  readonly #console: Console
  #screen: { readonly size: string; readonly canvas: Canvas } | undefined

  constructor(console: Console) {
    this.#console = console
  }

  draw(rows: readonly Row[], columns: Columns, warnings: readonly string[]): void {
    const console = this.#console
    const { columns: width, rows: height } = console.size?.() ?? { ...console, rows: Infinity }
    const size = `${width}x${height}`
    if (this.#screen?.size !== size) {
      // The terminal may have wrapped the previous frame, whose height is then unknown.
      if (this.#screen !== undefined) console.write(CLEAR_SCREEN, 'verbatim')
      this.#screen = { size, canvas: new Canvas({ ...console, columns: width }) }
    }
    const notes = warningLines(warnings, width - 1)
    // The cursor takes the last line.
    const room = Math.max(LINES_MIN, height - notes.length - 1)
    this.#screen.canvas.draw([...fitHeight(fitWidth(rows, columns, width), room), ...notes])
  }
}

function fitWidth(rows: readonly Row[], columns: Columns, width: number): readonly string[] {
  const lines = tableText(rows, columns).trimEnd().split('\n')
  if (columns.length <= COLUMNS_MIN || lines.every((line) => line.length < width)) return lines
  return fitWidth(rows, columns.slice(0, -1), width)
}

function fitHeight(lines: readonly string[], room: number): readonly string[] {
  if (lines.length <= room) return lines
  const hidden = `and ${lines.length - room + 1} more rows; use --sort cpu or --no-stream`
  return [...lines.slice(0, room - 1), hidden]
}

function warningLines(warnings: readonly string[], width: number): readonly string[] {
  const more = warnings.length - WARNINGS_MAX
  const notes = warnings.slice(0, WARNINGS_MAX).map((warning) => `WARNING: ${warning}`)
  const lines = notes.flatMap((note) => {
    const words = new RegExp(
      `\\S.{0,${Math.max(0, Math.min(width, note.length) - 1)}}(?= |$)|\\S+`,
      'g',
    )
    return note.match(words) ?? []
  })
  return more > 0 ? [...lines, `and ${more} more warnings`] : lines
}
