/** Summary statistics and table formatting for measurements. */

interface Summary {
  readonly runs: number
  readonly median: number
  readonly min: number
  readonly max: number
}

/** @throws if `values` is empty */
export function summarise(values: readonly number[]): Summary {
  const sorted = values.toSorted((a, b) => a - b)
  const [min] = sorted
  const max = sorted.at(-1)
  const low = sorted[Math.floor((sorted.length - 1) / 2)]
  const high = sorted[Math.ceil((sorted.length - 1) / 2)]
  if (min === undefined || max === undefined || low === undefined || high === undefined) {
    throw new Error('cannot summarise an empty list')
  }
  return { runs: sorted.length, median: (low + high) / 2, min, max }
}

function tableLine(cells: readonly string[]): string {
  return `| ${cells.join(' | ')} |`
}

/** Renders a Markdown table. The first row is the header. */
export function markdownTable(rows: readonly (readonly string[])[]): string {
  const [heading, ...body] = rows
  const rule = tableLine((heading ?? []).map(() => '---'))
  return [tableLine(heading ?? []), rule, ...body.map((cells) => tableLine(cells))].join('\n')
}

/** Formats a summary as `median unit (min–max)`, with the values divided by `scale`. */
export function formatRange(summary: Summary, scale: number, unit: string): string {
  const format = (value: number): string => (value / scale).toFixed(2)
  const median = [format(summary.median), unit].filter((word) => word !== '').join(' ')
  return `${median} (${format(summary.min)}–${format(summary.max)})`
}
