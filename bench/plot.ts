/** Draws SVG line charts: a cost against the size of a workload, or values over time. */

export interface Series {
  readonly label: string
  readonly colour: string
  readonly isDashed: boolean
  readonly points: readonly { readonly size: number; readonly cost: number }[]
}

/** One chart of a timeline. Each value holds until the next point. */
export interface Panel {
  readonly title: string
  readonly colour: string
  readonly points: readonly { readonly seconds: number; readonly value: number }[]
  /** A value to mark with a dashed line. */
  readonly mark?: { readonly label: string; readonly value: number }
}

const [WIDTH, HEIGHT] = [720, 400]
const AREA = { left: 60, right: 680, top: 84, bottom: 344 }
const LEGEND = { top: 46, rowHeight: 18, columnWidth: 310 }
const GRID_LINES_MAX = 6
const PANEL = { height: 110, gap: 50 }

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
    ...grid(ticks, y),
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
  return svgDocument(title, HEIGHT, elements)
}

/** Returns an SVG document with the panels above each other, on one time axis. */
export function timeline(title: string, panels: readonly Panel[]): string {
  const end = Math.max(...panels.flatMap(({ points }) => points.map(({ seconds }) => seconds)))
  const x = (seconds: number): number => between(AREA.left, AREA.right, seconds / end)
  const bottomOf = (index: number): number => 24 + (index + 1) * (PANEL.height + PANEL.gap)
  const bottom = bottomOf(panels.length - 1)
  return svgDocument(title, bottom + 56, [
    ...panels.flatMap((panel, index) => panelElements(panel, x, bottomOf(index))),
    ...gridValues(end)
      .filter((seconds) => seconds <= end)
      .map((seconds) => text(x(seconds), bottom + 20, String(seconds), 'text-anchor="middle"')),
    text((AREA.left + AREA.right) / 2, bottom + 42, 'Seconds', 'text-anchor="middle"'),
  ])
}

function panelElements(
  { title, colour, points, mark }: Panel,
  x: (seconds: number) => number,
  bottom: number,
): string[] {
  const top = bottom - PANEL.height
  const ticks = gridValues(Math.max(mark?.value ?? 0, ...points.map(({ value }) => value)))
  const y = (value: number): number => between(bottom, top, value / Math.max(...ticks))
  const steps = points.map(({ seconds, value }, index) =>
    index === 0 ? `M${x(seconds)} ${y(value)}` : `H${x(seconds)}V${y(value)}`,
  )
  const dashed = stroke({ colour: '#888', isDashed: true })
  return [
    text(AREA.left, top - 12, title),
    ...grid(ticks, y),
    ...(mark === undefined
      ? []
      : [
          `<path d="M${AREA.left} ${y(mark.value)}H${AREA.right}" ${dashed}/>`,
          text(AREA.right, y(mark.value) - 6, mark.label, 'text-anchor="end"'),
        ]),
    `<path d="${steps.join('')}" ${stroke({ colour, isDashed: false })}/>`,
  ]
}

function grid(ticks: readonly number[], y: (value: number) => number): string[] {
  return ticks.flatMap((value) => [
    `<path d="M${AREA.left} ${y(value)}H${AREA.right}" stroke="${value === 0 ? '#888' : '#ddd'}"/>`,
    text(AREA.left - 10, y(value) + 4, value.toLocaleString('en'), 'text-anchor="end"'),
  ])
}

function svgDocument(title: string, height: number, content: readonly string[]): string {
  const elements = [
    `<rect width="${WIDTH}" height="${height}" fill="white"/>`,
    text(AREA.left, 24, title, 'font-size="15" font-weight="bold"'),
    ...content,
  ]
  const frame = `width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}"`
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

function stroke({ colour, isDashed }: Pick<Series, 'colour' | 'isDashed'>): string {
  return `fill="none" stroke="${colour}" stroke-width="2"${isDashed ? ' stroke-dasharray="6 4"' : ''}`
}

function legendEntry(line: Series, index: number): string[] {
  const x = AREA.left + Math.floor(index / 2) * LEGEND.columnWidth
  const y = LEGEND.top + (index % 2) * LEGEND.rowHeight
  return [`<path d="M${x} ${y}h26" ${stroke(line)}/>`, text(x + 34, y + 4, line.label)]
}
