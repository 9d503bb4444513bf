/**
 * Listings: a table with docker's columns, one JSON object a line with docker's member names, or
 * Go's templates over these. Columns are at least 10 wide and 3 apart; the last one is not padded.
 */
import { printableData, printableLine } from '../../base/printable.ts'
import { CommandError } from '../parser/command.ts'
import type { CommandContext, Console } from '../parser/command.ts'
import type { Arguments } from '../parser/arguments.ts'
import { coloured } from './colours.ts'
import { writeTemplateResult } from './safe-console.ts'

/** Narrowest column with its gap, and the gap. */
const COLUMN_WIDTH_MIN = 10
const COLUMN_GAP = 3

/** One object of a listing, by docker's member names. */
export type Row = Readonly<Record<string, string | boolean>>

/**
 * A column: its heading, the member that it shows or a function that combines several, and whether
 * that names a state, which has a colour on a terminal.
 */
type Column = readonly [head: string, member: string | ((row: Row) => string), kind?: 'state']

/** Whether `--format` asks for a table, with docker's columns or others. */
export function isTable(given: Arguments): boolean {
  return /^\s*(?:$|table\b)/.test(given.text('format') ?? '')
}

/** How rows are printed. */
interface Listing {
  readonly columns: readonly Column[]
  readonly given: Arguments
  /** Member that `--quiet` prints. */
  readonly identifier: string
  /** Of each row, what only templates can name. */
  readonly more?: readonly Row[]
}

/** Prints rows as `--quiet` (that member alone), `--format json`, a template, or a table. */
export async function printRows(
  { console }: Pick<CommandContext, 'console'>,
  rows: readonly Row[],
  listing: Listing,
): Promise<void> {
  const { columns, given, identifier, more = [] } = listing
  const format = given.text('format')?.trim() ?? ''
  if (format.includes('{{')) {
    const full = rows.map((row, index) => ({ ...row, ...more[index] }))
    writeTemplateResult(console, format, await templateText(format, full, columns))
  } else if (!['', 'table', 'json'].includes(format)) {
    throw new CommandError(
      `unknown format "${format}": use json, table, or a template such as '{{.${identifier}}}'`,
    )
  } else if (given.flag('quiet')) {
    for (const row of rows) console.write(`${cellText(row, identifier)}\n`)
  } else if (format === 'json') {
    for (const row of rows) console.write(`${JSON.stringify(row)}\n`)
  } else {
    console.write(tableText(rows, columns, console), 'verbatim')
  }
}

async function templateText(
  format: string,
  rows: readonly Row[],
  columns: readonly Column[],
): Promise<string> {
  const { headingText, rowTexts } = await import('./template.ts')
  if (!format.startsWith('table'))
    return rowTexts(format, rows)
      .map((row) => `${row}\n`)
      .join('')
  const source = format.slice('table'.length)
  const names = Object.keys(rows[0] ?? {})
  const headings = Object.fromEntries([
    ...names.map((name) => [name, headingOf(name)] as const),
    ...columns.flatMap(([head, member]) => (typeof member === 'string' ? [[member, head]] : [])),
  ]) as Record<string, string>
  const lines = [headingText(source, headings), ...rowTexts(source, printableData(rows))]
  return linesText(lines.map((line) => line.split('\t')))
}

/** `CreatedAt` → `CREATED AT` */
function headingOf(name: string): string {
  return name.replaceAll(/(?<=[a-z])(?=[A-Z])/g, ' ').toUpperCase()
}

/** The whole table, heads first. */
export function tableText(
  rows: readonly Row[],
  columns: readonly Column[],
  { hasColours = false }: Pick<Console, 'hasColours'> = {},
): string {
  const lines = [
    columns.map(([head]) => head),
    ...rows.map((row) => columns.map(([, member]) => cellText(row, member))),
  ]
  return linesText(lines, (cell, column) => {
    return hasColours && columns[column]?.[2] === 'state' ? coloured(cell) : cell
  })
}

function cellText(row: Row, member: Column[1]): string {
  return printableLine(typeof member === 'string' ? String(row[member] ?? '') : member(row))
}

/** Cells in columns; `paint` adds what has no width. */
function linesText(
  lines: readonly (readonly string[])[],
  paint: (cell: string, column: number) => string = (cell) => cell,
): string {
  const count = Math.max(...lines.map((cells) => cells.length))
  const widths = Array.from({ length: count }, (_, index) =>
    Math.max(COLUMN_WIDTH_MIN, ...lines.map((cells) => (cells[index] ?? '').length + COLUMN_GAP)),
  )
  const text = (cells: readonly string[]): string =>
    cells
      .map((cell, index) => {
        const blanks = index === cells.length - 1 ? 0 : (widths[index] ?? 0) - cell.length
        return paint(cell, index) + ' '.repeat(blanks)
      })
      .join('')
  return lines.map((cells) => `${text(cells)}\n`).join('')
}
