/** The progress of an update or a rollback that has not finished. */
import type { JSX } from 'preact'
import type { ServiceSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import { pluralise } from '../../../../../base/wording.ts'
import { Ago } from '../../components/ago.tsx'
import { Card, Progress } from '../../components/layout.tsx'
import { updateProgress } from './slots.ts'

export const UPDATE_TITLES: Readonly<Record<string, string>> = {
  updating: 'Update in progress',
  paused: 'Update paused',
  completed: 'Update completed',
  rollback_started: 'Rollback in progress',
  rollback_paused: 'Rollback paused',
  rollback_completed: 'Rollback completed',
}

interface CurrentUpdateProps {
  readonly service: ServiceSummary
  readonly tasks: readonly TaskSummary[]
}

export function CurrentUpdate({ service, tasks }: CurrentUpdateProps): JSX.Element | null {
  const { Update: update } = service
  if (update === undefined || update.State.endsWith('completed')) return null
  const { updated, outdated, total } = updateProgress(service, tasks)
  const title = update.Canary ? 'Canary update' : (UPDATE_TITLES[update.State] ?? update.State)
  const started = (
    <span>
      started <Ago time={update.StartedAt} />
    </span>
  )
  return (
    <Card title={title} aside={started}>
      <div class={update.State.endsWith('paused') ? 'warning' : 'busy'}>
        <Progress label="Replaced replicas" value={updated} max={total} />
      </div>
      <p>
        {updated} of {pluralise(total, 'replica')} replaced
        {outdated > 0 && `, ${outdated} still on an earlier version`}
        {updated === total && update.State === 'updating' && ', watching for failures'}
      </p>
      {update.Message !== title.toLowerCase() && <p class="muted sentence">{update.Message}</p>}
    </Card>
  )
}
