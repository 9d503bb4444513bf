/** The CPU and memory use of a service or a node: its history, continued by live measurements. */
import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import type { StatsFrame } from '../../../../api/stats/current-stats.ts'
import { pluralise } from '../../../../base/wording.ts'
import { memoryText } from '../../../../formats/size-text.ts'
import { messageOf, routePath } from '../api/api.ts'
import { useResource } from '../api/use-resource.ts'
import { useStream } from '../api/use-stream.ts'
import { Card } from '../components/layout.tsx'
import { Empty, Loading, Notice } from '../components/notices.tsx'
import { RangePicker, useRange } from '../components/range-picker.tsx'
import { useClock, useDashboard } from '../dashboard-context.ts'
import { durationText } from '../time-text.ts'
import { Chart } from './chart.tsx'
import { joinSamples, visibleSpan, withFrame, type Sample } from './usage-series.ts'
import type { StatsQuery } from '../../../../api/api-types.ts'
import './charts.css'

const RANGE_MINUTES = { '15m': 15, '1h': 60, '6h': 360, '24h': 1440 } as const
type Range = keyof typeof RANGE_MINUTES
const RANGES = Object.keys(RANGE_MINUTES) as Range[]
const DEFAULT_RANGE = '1h'
/** Nodes add a point to their history once a minute. */
const HISTORY_REFRESH_MS = 60_000
/** Without new measurements, the time axis advances in steps of this length. */
const AXIS_STEP_MS = 5_000
const WARNINGS_SHOWN = 3

interface UsageChartsProps {
  readonly kind: 'service' | 'node'
  readonly id: string
}

export function UsageCharts({ kind, id }: UsageChartsProps): JSX.Element {
  return <Usage key={`${kind} ${id}`} query={{ by: kind, [kind]: [id] }} />
}

function Usage({ query }: { readonly query: StatsQuery }): JSX.Element {
  const minutes = RANGE_MINUTES[useRange(RANGES, DEFAULT_RANGE)]
  const live = useLiveUsage(query)
  const path = routePath('GET /skein/stats/history', { query: { ...query, minutes: `${minutes}` } })
  const history = useResource(path, {
    refreshMs: HISTORY_REFRESH_MS,
    // A node that returns brings its history with it.
    version: live.frame?.Warnings.length ?? 0,
  })
  const samples = useMemo(() => {
    // Next to averages of ten minutes, live samples would look like spikes.
    return joinSamples(history.data, minutes > 60 ? live.samples.slice(-1) : live.samples)
  }, [history.data, live.samples])
  const warnings = new Set([
    ...(live.frame?.Warnings ?? []),
    ...(history.data?.Warnings ?? []),
    ...(live.error === undefined ? [] : [`no live measurements: ${live.error}`]),
    ...(history.error === undefined ? [] : [`no history: ${messageOf(history.error)}`]),
  ])
  return (
    <Card title="Usage" aside={<RangePicker names={RANGES} fallback={DEFAULT_RANGE} />}>
      <Charts samples={samples} rangeMs={minutes * 60_000} live={live} />
      <Warnings warnings={[...warnings]} />
    </Card>
  )
}

interface LiveUsage {
  readonly samples: readonly Sample[]
  readonly frame?: StatsFrame
  readonly error?: string
}

function useLiveUsage(query: StatsQuery): LiveUsage {
  const { api } = useDashboard()
  const [live, setLive] = useState<LiveUsage>({ samples: [] })
  const path = routePath('GET /skein/stats', { query: { ...query, stream: '1' } })
  useStream(path, (retry) =>
    api.streamJson(path, {
      onData: (frame) => setLive(({ samples }) => ({ samples: withFrame(samples, frame), frame })),
      onEnd(error) {
        setLive((last) => ({ ...last, error: error?.message ?? 'the daemon has stopped' }))
        retry()
      },
    }),
  )
  return live
}

interface ChartsProps {
  readonly samples: readonly Sample[]
  readonly rangeMs: number
  readonly live: LiveUsage
}

function Charts({ samples: all, rangeMs, live: { frame, error } }: ChartsProps): JSX.Element {
  const clockMs = useClock((nowMs) => nowMs - (nowMs % AXIS_STEP_MS))
  const toMs = Math.max(clockMs, all.at(-1)?.timeMs ?? 0)
  const samples = all.filter(({ timeMs }) => timeMs >= toMs - rangeMs)
  const first = samples.find(({ cpu }) => cpu !== null)
  if (first === undefined) {
    if (frame === undefined && error === undefined) return <Loading>Measuring…</Loading>
    return <Empty title="Nothing was measured in this period" />
  }
  const span = visibleSpan(samples, { fromMs: toMs - rangeMs, toMs })
  const { CPUs: cores, MemoryLimitBytes: limit } = frame?.Rows[0] ?? {}
  const coveredMs = toMs - first.timeMs
  return (
    <>
      <div class="columns">
        <Chart
          figure="cpu"
          samples={samples}
          span={span}
          scale={cores === undefined ? 'of one core' : `of ${cores * 100}%`}
        />
        <Chart
          figure="memory"
          samples={samples}
          span={span}
          scale={limit === undefined ? '' : `of ${memoryText(limit)}`}
        />
      </div>
      {coveredMs < rangeMs * 0.9 && (
        <p class="chart-note muted">
          Measurements cover only the last {durationText(Math.max(coveredMs, 1_000))}.
        </p>
      )}
    </>
  )
}

function Warnings({ warnings }: { readonly warnings: readonly string[] }): JSX.Element | null {
  if (warnings.length === 0) return null
  const hidden = warnings.length - WARNINGS_SHOWN
  return (
    <Notice tone="warning">
      {warnings.slice(0, WARNINGS_SHOWN).map((warning) => (
        <p key={warning} class="sentence">
          {warning}
        </p>
      ))}
      {hidden > 0 && (
        <details>
          <summary>{pluralise(hidden, 'more warning')}</summary>
          {warnings.slice(WARNINGS_SHOWN).join('\n')}
        </details>
      )}
    </Notice>
  )
}
