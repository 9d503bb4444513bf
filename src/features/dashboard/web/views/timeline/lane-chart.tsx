/** Draws the lanes of the timeline. The table below it has the same information as text. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { pluralise } from '../../../../../base/wording.ts'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import type { Tone } from '../../swarm/states.ts'
import { positionOf, ticksOf, type Lane, type Mark } from './lanes.ts'
import type { TimeSpan } from '../../charts/usage-series.ts'

const LANES_AT_FIRST = 15
const ROW_HEIGHT = 14
const PADDING = 6
/** In percent, so that a short problem remains visible in a long period. */
const SPAN_WIDTH_MIN = 0.5
/** A label this close to either end of the axis, in percent, would be cut off. */
const AXIS_MARGIN = 7
const DAY_MS = 86_400_000

/** Events differ in shape as well as in colour. */
const SHAPES: Partial<Record<Tone, string>> = {
  warning: 'M0 -5.5L6 5H-6z',
  bad: 'M0 -6.5L6.5 0L0 6.5L-6.5 0z',
}
const CIRCLE = 'M0 -4.5a4.5 4.5 0 1 0 0 9a4.5 4.5 0 1 0 0 -9'

const LEGEND = [
  ['busy', 'Event'],
  ['warning', 'Warning'],
  ['bad', 'Critical'],
] as const

interface LaneChartProps {
  readonly lanes: readonly Lane[]
  readonly period: TimeSpan
  /** The distance between the ticks of the axis. */
  readonly stepMs: number
}

export function LaneChart({ lanes, period, stepMs }: LaneChartProps): JSX.Element {
  const [isExpanded, setIsExpanded] = useState(false)
  const format = new Intl.DateTimeFormat(
    undefined,
    stepMs < DAY_MS ? { timeStyle: 'short', hourCycle: 'h23' } : { month: 'short', day: 'numeric' },
  )
  const ticks = ticksOf(period, stepMs).map((timeMs) => ({
    at: positionOf(timeMs, period),
    text: format.format(timeMs),
  }))
  return (
    <>
      <ul class="lanes" aria-label="Lanes">
        {lanes.slice(0, isExpanded ? undefined : LANES_AT_FIRST).map((lane) => (
          <li key={lane.id}>
            <Subject id={lane.id} name={lane.name} />
            <Track lane={lane} ticks={ticks.map(({ at }) => at)} />
          </li>
        ))}
        <li aria-hidden="true">
          <svg class="lane-axis" height={22}>
            {ticks
              .filter(({ at }) => at > AXIS_MARGIN && at < 100 - AXIS_MARGIN)
              .map(({ at, text }) => (
                <text x={`${at}%`} y={16}>
                  {text}
                </text>
              ))}
          </svg>
        </li>
      </ul>
      {lanes.length > LANES_AT_FIRST && (
        <div>
          <button
            type="button"
            aria-expanded={isExpanded}
            onClick={() => setIsExpanded(!isExpanded)}
          >
            {isExpanded ? 'Show fewer' : `Show all ${lanes.length} lanes`}
          </button>
        </div>
      )}
      <Legend />
    </>
  )
}

/** Links to a node or a service, unless it has been removed. */
export function Subject({ id, name }: Pick<Lane, 'id' | 'name'>): JSX.Element {
  const { nodes, services } = useSwarm()
  const list = nodes.has(id) ? 'nodes' : services.has(id) ? 'services' : undefined
  return (
    <strong class="subject">
      {list === undefined ? name : <Link href={pathOf(list, id)}>{name}</Link>}
    </strong>
  )
}

function Track({
  lane,
  ticks,
}: {
  readonly lane: Lane
  readonly ticks: readonly number[]
}): JSX.Element {
  const { events, rows } = lane
  const firstRow = events.length === 0 ? 0 : 1
  const middleOf = (row: number): number => PADDING + (row + 0.5) * ROW_HEIGHT
  const label = [pluralise(rows.flat().length, 'problem'), pluralise(events.length, 'event')].join(
    ' and ',
  )
  return (
    <svg role="img" aria-label={label} height={(firstRow + rows.length) * ROW_HEIGHT + 2 * PADDING}>
      {ticks.map((at) => (
        <line x1={`${at}%`} x2={`${at}%`} y2="100%" />
      ))}
      {rows.flatMap((spans, row) =>
        spans.map((span) => <Span span={span} y={middleOf(firstRow + row)} />),
      )}
      {events.map(({ start, tone, text }) => (
        <svg x={`${start}%`} y={middleOf(0)}>
          <path class={tone} d={SHAPES[tone] ?? CIRCLE}>
            <title>{text}</title>
          </path>
        </svg>
      ))}
    </svg>
  )
}

function Span({ span, y }: { readonly span: Mark; readonly y: number }): JSX.Element {
  const width = Math.max(span.end - span.start, SPAN_WIDTH_MIN)
  const x = Math.min(span.start, 100 - width)
  return (
    <rect class={span.tone} x={`${x}%`} y={y - 4.5} width={`${width}%`} height={9} rx={3}>
      <title>{span.text}</title>
    </rect>
  )
}

function Legend(): JSX.Element {
  return (
    <div class="row muted lane-legend" aria-hidden="true">
      {LEGEND.map(([tone, text]) => (
        <span key={tone}>
          <svg width={14} height={14} viewBox="-7 -7 14 14">
            <path class={tone} d={SHAPES[tone] ?? CIRCLE} />
          </svg>
          {text}
        </span>
      ))}
      <span>
        <svg width={26} height={9}>
          <rect class="idle" width={26} height={9} rx={3} />
        </svg>
        Problem, for as long as it lasted
      </span>
    </div>
  )
}
