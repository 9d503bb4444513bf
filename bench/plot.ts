/** Draws a cost against the size of a workload, as an SVG line chart. */

export interface Series {
  readonly label: string
  readonly colour: string
  readonly isDashed: boolean
  readonly points: readonly { readonly size: number; readonly cost: number }[]
}

const [WIDTH, HEIGHT] = [720, 400]
const AREA = { left: 60, right: 680, top: 84, bottom: 344 }
const LEGEND = { top: 46, rowHeight: 18, columnWidth: 310 }
const GRID_LINES_MAX = 6

/**
 * Returns the SVG document. The horizontal axis is logarithmic, and the vertical one starts at 0.
 */
export function plot(title: string, sizeLabel: string, series: readonly Series[]): string {
  const points = series.flatMap((line) => line.points)
  const sizes = [...new Set(points.map(({ size }) => size))]
  const [least, most] = [Math.min(...sizes), Math.max(...sizes)]
  const ticks = gridValues(Math.max(...points.map(({ cost }) => cost)))
  const x = (size: number): number =>
    between(AREA.left, AREA.right, Math.log(size / least) / (Math.log(most / least) || 1))
  const y = (value: number): number => between(AREA.bottom, AREA.top, value / Math.max(...ticks))

  const elements = [
    `<rect width="${WIDTH}" height="${HEIGHT}" fill="white"/>`,
    text(AREA.left, 24, title, 'font-size="15" font-weight="bold"'),
    ...ticks.flatMap((value) => [
      `<path d="M${AREA.left} ${y(value)}H${AREA.right}" stroke="${value === 0 ? '#888' : '#ddd'}"/>`,
      text(AREA.left - 10, y(value) + 4, value.toLocaleString('en'), 'text-anchor="end"'),
    ]),
    ...sizes.map((size) =>
      text(x(size), AREA.bottom + 20, size.toLocaleString('en'), 'text-anchor="middle"'),
    ),
    text((AREA.left + AREA.right) / 2, HEIGHT - 14, sizeLabel, 'text-anchor="middle"'),
    ...series.flatMap((line, index) => {
      const dots = line.points.map(({ size, cost }) => [x(size), y(cost)])
      return [
        `<polyline points="${dots.join(' ')}" ${stroke(line)}/>`,
        ...dots.map(([cx, cy]) => `<circle cx="${cx}" cy="${cy}" r="3" fill="${line.colour}"/>`),
        ...legendEntry(line, index),
      ]
    }),
  ]
  const frame = `width="${WIDTH}" height="${HEIGHT}" viewBox="0 0 ${WIDTH} ${HEIGHT}"`
  const font = 'font-family="sans-serif" font-size="13" fill="#222"'
  return `<svg xmlns="http://www.w3.org/2000/svg" ${frame} ${font}>\n${elements.join('\n')}\n</svg>\n`
}

/** Returns round values from 0 to at least `highest`. */
function gridValues(highest: number): number[] {
  const magnitude = 10 ** Math.floor(Math.log10(highest / GRID_LINES_MAX))
  const factor = [1, 2, 5].find((value) => value * magnitude * GRID_LINES_MAX >= highest) ?? 10
  const step = factor * magnitude
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, index) => index * step)
}

function between(start: number, end: number, fraction: number): number {
  return Math.round(start + (end - start) * fraction)
}

function text(x: number, y: number, content: string, attributes = ''): string {
  return `<text ${`x="${x}" y="${y}" ${attributes}`.trim()}>${content}</text>`
}

function stroke({ colour, isDashed }: Series): string {
  return `fill="none" stroke="${colour}" stroke-width="2"${isDashed ? ' stroke-dasharray="6 4"' : ''}`
}

function legendEntry(line: Series, index: number): string[] {
  const x = AREA.left + Math.floor(index / 2) * LEGEND.columnWidth
  const y = LEGEND.top + (index % 2) * LEGEND.rowHeight
  return [`<path d="M${x} ${y}h26" ${stroke(line)}/>`, text(x + 34, y + 4, line.label)]
}
