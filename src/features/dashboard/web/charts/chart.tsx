/** The chart of one figure, with its latest value and its extremes as text. */
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import 'uplot/dist/uPlot.min.css'
import { memoryText } from '../../../../formats/size-text.ts'
import { messageOf } from '../api/api.ts'
import { Ago } from '../components/ago.tsx'
import { Notice } from '../components/notices.tsx'
import type { Plot } from './plot.ts'
import { summarise, type Sample, type TimeSpan } from './usage-series.ts'

const FIGURES = {
  cpu: {
    title: 'CPU',
    format: (percent: number) => `${Number(percent.toFixed(percent < 10 ? 2 : 1))}%`,
    topMin: 1,
    isBinary: false,
  },
  memory: { title: 'Memory', format: memoryText, topMin: 2 ** 20, isBinary: true },
} as const

interface ChartProps {
  readonly figure: keyof typeof FIGURES
  readonly samples: readonly Sample[]
  readonly span: TimeSpan
  /** The reference for the value: `of 2GiB`. */
  readonly scale: string
}

export function Chart({ figure, samples, span, scale }: ChartProps): JSX.Element {
  const { title, format } = FIGURES[figure]
  const parent = useRef<HTMLDivElement>(null)
  // A string says why the plot could not be opened.
  const [plot, setPlot] = useState<Plot | string>()
  const [hovered, onHover] = useState<number>()
  useEffect(() => {
    let opened: Plot | undefined
    const open = async (): Promise<void> => {
      const { openPlot } = await import('./plot.ts')
      if (parent.current === null) return
      opened = openPlot(parent.current, { ...FIGURES[figure], onHover })
      setPlot(opened)
    }
    open().catch((error: unknown) => setPlot(messageOf(error)))
    return () => opened?.dispose()
  }, [])
  useEffect(() => {
    if (typeof plot !== 'object') return
    const timesMs = samples.map(({ timeMs }) => timeMs)
    plot.update({ ...span, timesMs, values: samples.map((sample) => sample[figure]) })
  }, [plot, samples])
  const { lowest = 0, highest = 0, last = 0, lastTimeMs = 0 } = summarise(samples, figure) ?? {}
  const extremes = `lowest ${format(lowest)}, highest ${format(highest)}`
  const pointed = samples[hovered ?? -1]
  const value = pointed === undefined ? last : pointed[figure]
  return (
    <figure class={`chart ${figure}`}>
      <figcaption>
        <h3>{title}</h3>
        <span>
          <strong>{value === null ? 'not measured' : format(value)}</strong>{' '}
          <span class="muted">{value !== null && scale}</span>
        </span>
        <span class="chart-note muted">
          {extremes} · measured <Ago time={pointed?.timeMs ?? lastTimeMs} />
        </span>
      </figcaption>
      {typeof plot === 'string' ? (
        <Notice tone="warning">The chart could not be loaded; reload the page. {plot}</Notice>
      ) : (
        <div ref={parent} class="plot" role="img" aria-label={`${title} over time: ${extremes}`} />
      )}
    </figure>
  )
}
