/**
 * Prints listings in one of three forms: a table with Docker's columns, one JSON object per line
 * with Docker's field names, or a Go template applied to those fields. Columns are at least 10
 * characters wide and 3 characters apart, and the last column is not padded.
 */
import { printableData, printableLine } from '../../base/printable.ts'
import { CommandError, type CommandContext, type Console } from '../parser/command.ts'
import type { Arguments } from '../parser/arguments.ts'
import { colouriseState } from './colours.ts'
import { writeTemplateResult } from './safe-console.ts'

/** The minimum column width, which includes the gap, and the gap between columns. */
const COLUMN_WIDTH_MIN = 10
const COLUMN_GAP = 3

/** One object in a listing, keyed by Docker's field names. */
export type Row = Readonly<Record<string, string | boolean>>

/**
 * A column consists of its heading, the field to show (or a function that combines several fields)
 * and an optional `'state'` marker. State columns are coloured on a terminal.
 */
type Column = readonly [heading: string, field: string | ((row: Row) => string), kind?: 'state']

/** Returns whether `--format` selects a table, with either default or custom columns. */
export function isTable(args: Arguments): boolean {
  return /^\s*(?:$|table\b)/.test(args.text('format') ?? '')
}

interface Listing {
  readonly columns: readonly Column[]
  readonly args: Arguments
  /** The field that `--quiet` prints. */
  readonly identifier: string
  /** Additional fields for each row that only templates can use. */
  readonly extraFields?: readonly Row[]
}

/** Prints rows as a table, as JSON, through a template, or as identifiers only (`--quiet`). */
export async function printRows(
  { console }: Pick<CommandContext, 'console'>,
  rows: readonly Row[],
  listing: Listing,
): Promise<void> {
  const { columns, args, identifier, extraFields = [] } = listing
  const format = args.text('format')?.trim() ?? ''
  if (args.flag('quiet') && (format === 'json' || format.includes('{{'))) {
    const [unused, used] = format === 'json' ? ['format', 'quiet'] : ['quiet', 'format']
    console.writeError(`WARNING: --${unused} has no effect with --${used}\n`)
  }
  if (format.includes('{{')) {
    const fullRows = rows.map((row, index) => ({ ...row, ...extraFields[index] }))
    writeTemplateResult(console, format, await templateText(format, fullRows, columns))
  } else if (!['', 'table', 'json'].includes(format)) {
    throw new CommandError(
      `unknown format "${format}": use json, table, or a template such as '{{.${identifier}}}'`,
    )
  } else if (args.flag('quiet')) {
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
  const { renderHeading, renderRows } = await import('./template.ts')
  if (!format.startsWith('table'))
    return renderRows(format, rows)
      .map((row) => `${row}\n`)
      .join('')
  const source = format.slice('table'.length)
  const names = Object.keys(rows[0] ?? {})
  const headings = Object.fromEntries([
    ...names.map((name) => [name, toHeading(name)] as const),
    ...columns.flatMap(([heading, field]) => (typeof field === 'string' ? [[field, heading]] : [])),
  ]) as Record<string, string>
  const lines = [renderHeading(source, headings), ...renderRows(source, printableData(rows))]
  return alignColumns(lines.map((line) => line.split('\t')))
}

/** Converts a field name to a heading: `CreatedAt` → `CREATED AT`. */
function toHeading(name: string): string {
  return name.replaceAll(/(?<=[a-z])(?=[A-Z])/g, ' ').toUpperCase()
}

/** Renders a table, including its headings. */
export function tableText(
  rows: readonly Row[],
  columns: readonly Column[],
  { hasColours = false }: Pick<Console, 'hasColours'> = {},
): string {
  const lines = [
    columns.map(([heading]) => heading),
    ...rows.map((row) => columns.map(([, field]) => cellText(row, field))),
  ]
  return alignColumns(lines, (cell, column) => {
    return hasColours && columns[column]?.[2] === 'state' ? colouriseState(cell) : cell
  })
}

function cellText(row: Row, field: Column[1]): string {
  return printableLine(typeof field === 'string' ? String(row[field] ?? '') : field(row))
}

/** Aligns cells in columns. `decorate` may add zero-width text, such as colour codes. */
export function alignColumns(
  lines: readonly (readonly string[])[],
  decorate: (cell: string, column: number) => string = (cell) => cell,
): string {
  const columnCount = Math.max(...lines.map((cells) => cells.length))
  const widths = Array.from({ length: columnCount }, (_, index) =>
    Math.max(COLUMN_WIDTH_MIN, ...lines.map((cells) => (cells[index] ?? '').length + COLUMN_GAP)),
  )
  const text = (cells: readonly string[]): string =>
    cells
      .map((cell, index) => {
        const padding = index === cells.length - 1 ? 0 : (widths[index] ?? 0) - cell.length
        return decorate(cell, index) + ' '.repeat(padding)
      })
      .join('')
  return lines.map((cells) => `${text(cells)}\n`).join('')
}
