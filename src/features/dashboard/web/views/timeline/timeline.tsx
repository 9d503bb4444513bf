/** `/timeline`: what has happened in the swarm, as a chart and as a list. */
import type { JSX } from 'preact'
import { useMemo } from 'preact/hooks'
import type { TimelineEntryJson, TimelineJson } from '../../../../timeline/api-types.ts'
import { routePath } from '../../api/api.ts'
import { useResource } from '../../api/use-resource.ts'
import { LocalTime } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Card } from '../../components/layout.tsx'
import { Empty, Notice, managerAdvice } from '../../components/notices.tsx'
import { RangePicker, useRange } from '../../components/range-picker.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useDashboard, useSwarm } from '../../dashboard-context.ts'
import { durationText } from '../../time-text.ts'
import { TablePage } from '../tables/table-page.tsx'
import { LaneChart, Subject } from './lane-chart.tsx'
import { lanesOf, toneOf } from './lanes.ts'
import './timeline.css'
import type { TimeSpan } from '../../charts/usage-series.ts'

const MINUTE_MS = 60_000

/** The length of each period, and the distance between the ticks of its axis, in minutes. */
const PERIODS = {
  '15m': [15, 3],
  '1h': [60, 15],
  '12h': [720, 120],
  '24h': [1440, 240],
  '7d': [10_080, 1440],
  '30d': [43_200, 7200],
} as const
const NAMES = Object.keys(PERIODS) as (keyof typeof PERIODS)[]
const DEFAULT_PERIOD = '24h'

const COLUMNS: readonly Column<TimelineEntryJson>[] = [
  {
    title: 'Time',
    value: ({ Time }) => Time,
    render: ({ Time, TimeUncertain }) => (
      <>
        <LocalTime time={Time} />
        {TimeUncertain && <p class="muted">or later; the clock was wrong</p>}
      </>
    ),
  },
  {
    title: 'Kind',
    value: (entry) => `${kindText(entry)} ${entry.Severity}`,
    render: (entry) => <Badge tone={toneOf(entry)} text={kindText(entry)} />,
  },
  {
    title: 'Subject',
    value: (entry) => entry.Subject,
    render: (entry) => <Subject id={entry.SubjectID} name={entry.Subject} />,
  },
  {
    title: 'Details',
    value: ({ Message }) => Message,
    render: (entry) => (
      <>
        {entry.Message} <span class="muted">{extentText(entry)}</span>
      </>
    ),
  },
  { title: 'Recorded by', value: ({ Node }) => Node },
]

function kindText({ Kind }: TimelineEntryJson): string {
  return Kind.replaceAll('-', ' ').replace('oom', 'OOM')
}

function extentText({ Kind, Time, EndedAt, Count = 1 }: TimelineEntryJson): string {
  if (Count > 1) return `(${Count} times)`
  if (Kind !== 'problem-began') return ''
  if (EndedAt === undefined) return '(not ended)'
  return `(lasted ${durationText(Date.parse(EndedAt) - Date.parse(Time))})`
}

export function Timeline(): JSX.Element {
  const { swarm } = useDashboard()
  const { status, events } = useSwarm()
  const name = useRange(NAMES, DEFAULT_PERIOD)
  const [minutes, stepMinutes] = PERIODS[name]
  const since = useMemo(() => `${Math.floor(swarm.nowMs() / 1000) - minutes * 60}`, [minutes])
  // Each request asks every node, so it is repeated only when something has happened.
  const version = [
    events.findLast(({ Type }) => Type === 'service' || Type === 'node')?.Time,
    ...status.Problems.map(({ Kind, SubjectID }) => Kind + SubjectID),
  ].join()
  const resource = useResource(routePath('GET /skein/timeline', { query: { since } }), { version })
  const { timeMs: toMs = 0 } = resource
  return (
    <TablePage
      title="Timeline"
      subtitle="Problems, restarts, deployments and failovers, in your browser’s time zone."
      command={`skein timeline --since ${minutes < 60 ? name : `${minutes / 60}h`}`}
      resource={resource}
      actions={<RangePicker names={NAMES} fallback={DEFAULT_PERIOD} />}
    >
      {(timeline) => (
        <Contents
          timeline={timeline}
          period={{ fromMs: toMs - minutes * MINUTE_MS, toMs }}
          stepMs={stepMinutes * MINUTE_MS}
        />
      )}
    </TablePage>
  )
}

interface ContentsProps {
  readonly timeline: TimelineJson
  readonly period: TimeSpan
  readonly stepMs: number
}

function Contents({ timeline, period, stepMs }: ContentsProps): JSX.Element {
  const { Problems: problems } = useSwarm().status
  const { entries, lanes } = useMemo(() => {
    const recent = timeline.Entries.filter(({ Time }) => Date.parse(Time) >= period.fromMs)
    return { entries: recent.toReversed(), lanes: lanesOf(recent, problems, period) }
  }, [timeline, problems])
  return (
    <>
      <Gaps timeline={timeline} />
      {lanes.length > 0 && (
        <Card title="By node and service">
          <LaneChart lanes={lanes} period={period} stepMs={stepMs} />
        </Card>
      )}
      <Table
        isMain
        label="Entries"
        columns={COLUMNS}
        rows={entries}
        keyOf={({ ID }) => ID}
        empty={<Empty title="Nothing was recorded in this period" />}
      />
    </>
  )
}

/** Says why the timeline may be incomplete. */
function Gaps({ timeline }: Pick<ContentsProps, 'timeline'>): JSX.Element | null {
  const swarm = useSwarm()
  const reasons = [
    ...timeline.Unanswered.map(
      ({ Node, Reason }) => `The entries of ${Node} are missing: ${Reason}.`,
    ),
    ...timeline.Warnings,
    ...(swarm.source.IsManager ? [] : [managerAdvice(swarm)]),
  ]
  if (reasons.length === 0) return null
  return (
    <Notice tone="warning">
      {reasons.map((reason) => (
        <p key={reason}>{reason}</p>
      ))}
    </Notice>
  )
}
