/** The schedule of a job, and its recent runs. */
import type { JSX } from 'preact'
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import type { RunJson, ScheduleJson } from '../../../../../api/services/schedule-json.ts'
import { Due, LocalTime } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Card, Facts } from '../../components/layout.tsx'
import { Empty, Loaded, Notice } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import type { Tone } from '../../swarm/states.ts'
import { durationText } from '../../time-text.ts'
import { useService } from './use-service.ts'

/** A skipped or missed run changes no task, so the stream of changes does not announce it. */
const REFRESH_MS = 3_000

const TONES: Readonly<Record<RunJson['State'], Tone>> = {
  running: 'busy',
  completed: 'good',
  failed: 'bad',
  'timed-out': 'bad',
  replaced: 'idle',
  skipped: 'warning',
  missed: 'warning',
}

const COLUMNS: readonly Column<RunJson>[] = [
  {
    title: 'Time',
    render({ ScheduledAt, StartedAt: time = ScheduledAt }) {
      return time !== undefined && <LocalTime time={time} />
    },
  },
  {
    title: 'Result',
    render({ State, Count = 1 }) {
      const text = `${State.replace('-', ' ')}${Count > 1 ? ` ${Count} times` : ''}`
      return <Badge tone={TONES[State]} text={text} />
    },
  },
  {
    title: 'Trigger',
    value: ({ ScheduledAt }) => (ScheduledAt === undefined ? 'manual' : 'schedule'),
  },
  {
    title: 'Duration',
    value: ({ StartedAt, EndedAt }) =>
      StartedAt && EndedAt ? durationText(Date.parse(EndedAt) - Date.parse(StartedAt)) : '',
  },
  { title: 'Details', value: ({ Message = '' }) => Message },
]

export function Schedule({ service }: { readonly service: ServiceSummary }): JSX.Element {
  return (
    <Card title="Schedule">
      <Loaded resource={useService(service, REFRESH_MS)}>
        {({ SkeinSchedule: schedule }) =>
          schedule === undefined ? (
            <Empty title="The leader has not planned this job yet" />
          ) : (
            <Runs schedule={schedule} />
          )
        }
      </Loaded>
    </Card>
  )
}

function Runs({ schedule }: { readonly schedule: ScheduleJson }): JSX.Element {
  const { Expression, Timezone, NextRun, QueuedRun, Waiting, Obstacle, Runs: runs } = schedule
  const queued = QueuedRun && (
    <>
      <LocalTime time={QueuedRun} />: {Waiting?.Reason ?? 'waiting for the previous run'}
    </>
  )
  return (
    <>
      <Facts
        facts={[
          ['Runs at', Expression === 'off' ? 'only on request' : <code>{Expression}</code>],
          ['Time zone', Timezone],
          ['Next run', NextRun === undefined ? 'none' : <Due time={NextRun} />],
          ['Queued run', queued],
        ]}
      />
      {Obstacle !== undefined && (
        <Notice tone="warning">
          <p class="sentence">{Obstacle}</p>
        </Notice>
      )}
      <Table
        label="Runs"
        columns={COLUMNS}
        rows={runs}
        keyOf={(run) => `${runs.indexOf(run)}`}
        empty={<p class="muted">The job has not run yet.</p>}
      />
    </>
  )
}
