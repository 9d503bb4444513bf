/** Draws one figure over time with uPlot. Load this module with `import()`. */
import UPlot from 'uplot'
import type { TimeSpan } from './usage-series.ts'

export interface PlotData extends TimeSpan {
  readonly timesMs: readonly number[]
  readonly values: readonly (number | null)[]
}

export interface PlotOptions {
  readonly format: (value: number) => string
  /** The value axis reaches at least this far, so that noise does not look like load. */
  readonly topMin: number
  /** Whether the ticks are powers of two. */
  readonly isBinary: boolean
  /** Called with the index of the point under the pointer. */
  readonly onHover: (index: number | undefined) => void
}

export interface Plot {
  update(data: PlotData): void
  dispose(): void
}

const POWERS_OF_TWO = Array.from({ length: 50 }, (_, exponent) => 2 ** exponent)

/** Fills `parent`, whose CSS provides the colours: `color`, `border-color` and `caret-color`. */
export function openPlot(parent: HTMLElement, options: PlotOptions): Plot {
  const size = () => ({ width: parent.clientWidth, height: parent.clientHeight })
  const plot = new UPlot({ ...size(), ...layout(parent, options) }, [[], []], parent)
  const observer = new ResizeObserver(() => plot.setSize(size()))
  observer.observe(parent)
  const scheme = matchMedia('(prefers-color-scheme: dark)')
  const redraw = (): void => plot.redraw(false)
  scheme.addEventListener('change', redraw)
  return {
    update({ timesMs, values, fromMs, toMs }) {
      plot.batch(() => {
        plot.setData([[...timesMs], [...values]], false)
        plot.setScale('x', { min: fromMs, max: toMs })
      })
    },
    dispose() {
      scheme.removeEventListener('change', redraw)
      observer.disconnect()
      plot.destroy()
    },
  }
}

function layout(
  parent: HTMLElement,
  { format, topMin, isBinary, onHover }: PlotOptions,
): Omit<UPlot.Options, 'width' | 'height'> {
  const style = getComputedStyle(parent)
  const line = (): string => style.caretColor
  const axis: UPlot.Axis = {
    font: `11px ${style.fontFamily}`,
    stroke: () => style.color,
    grid: { stroke: () => style.borderTopColor, width: 1 },
    ticks: { show: false },
  }
  return {
    ms: 1,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    hooks: { setCursor: [({ cursor }) => onHover(cursor.idx ?? undefined)] },
    scales: { y: { range: (_plot, _lowest, highest) => [0, Math.max(topMin, highest * 1.15)] } },
    axes: [
      { ...axis, size: 26, space: 80, grid: { show: false }, values: timeLabels },
      {
        ...axis,
        size: 60,
        values: (_plot, ticks) => ticks.map(format),
        ...(isBinary && { incrs: POWERS_OF_TWO }),
      },
    ],
    series: [
      {},
      {
        stroke: line,
        fill: () => line().replace(')', ', 0.12)'),
        width: 1.5,
        points: { show: false, size: 5, fill: line, filter: isolatedPoints },
      },
    ],
  }
}

function timeLabels(_plot: UPlot, ticksMs: readonly number[]): string[] {
  const hasSeconds = ticksMs.some((timeMs) => timeMs % 60_000 !== 0)
  return ticksMs.map((timeMs) => new Date(timeMs).toTimeString().slice(0, hasSeconds ? 8 : 5))
}

/** A value between two gaps has no line, so it gets a dot. */
function isolatedPoints({ data: [, values = []] }: UPlot): number[] {
  const has = (index: number): boolean => typeof values[index] === 'number'
  return [...values.keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1))
}
