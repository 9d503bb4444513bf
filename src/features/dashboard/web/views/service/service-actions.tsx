/** The buttons that change a service. The dialog of one that does not apply explains why. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import { pluralise } from '../../../../../base/wording.ts'
import { ActionButton } from '../../components/action-button.tsx'
import { Notice } from '../../components/notices.tsx'
import { useIsManager } from '../../dashboard-context.ts'
import { isJob, isRunByUpdates } from '../../swarm/states.ts'
import { Changes, wasRollback } from './last-update.tsx'
import { RemoveService } from './remove-service.tsx'

interface Props {
  readonly service: ServiceSummary
}

export function ServiceActions({ service }: Props): JSX.Element {
  return (
    <>
      {service.Update?.Canary !== undefined && <Promote service={service} />}
      <Scale service={service} />
      <ChangeImage service={service} />
      {service.IsScheduled ? <RunNow service={service} /> : <Restart service={service} />}
      <RollBack service={service} />
      <RemoveService service={service} />
    </>
  )
}

function Promote({ service: { Name, Update: update } }: Props): JSX.Element {
  const isReady = update?.Canary === 'waiting'
  return (
    <ActionButton
      text="Promote"
      title={`Promote the update of ${Name}?`}
      action={isReady ? { type: 'promote-update', service: Name } : undefined}
      doneText={`Updating the other tasks of ${Name}`}
      obstacle={isReady ? undefined : `The update cannot be promoted yet: ${update?.Message}.`}
    >
      {isReady && <p>The canaries are running. All other tasks will be updated too.</p>}
    </ActionButton>
  )
}

function scaleObstacle({ Name, Mode, IsAutoscaled }: ServiceSummary): string | undefined {
  if (IsAutoscaled) {
    return `${Name} is autoscaled. Change min and max in its label skein.autoscale instead.`
  }
  if (!Mode.startsWith('global')) return undefined
  return `${Name} is global: it has one task on each eligible node, so it cannot be scaled.`
}

function Scale({ service }: Props): JSX.Element {
  const { Name, DesiredTasks: desired } = service
  const [text, setText] = useState('')
  const obstacle = scaleObstacle(service)
  const replicas = obstacle === undefined && /^\d{1,9}$/.test(text) ? Number(text) : undefined
  const stopsAll = replicas === 0 && desired > 0
  return (
    <ActionButton
      text="Scale"
      title={`Scale ${Name}`}
      action={replicas === undefined ? undefined : { type: 'scale', service: Name, replicas }}
      doneText={`Scaling ${Name} to ${pluralise(replicas ?? 0, 'replica')}`}
      obstacle={obstacle}
      isDestructive={stopsAll}
      onOpen={() => setText(isJob(service) ? '' : String(desired))}
    >
      {obstacle === undefined && (
        <label>
          Replicas
          <input
            type="number"
            min={0}
            required
            value={text}
            onFocus={(event) => event.currentTarget.select()}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
      )}
      {obstacle === undefined && isRunByUpdates(service) && <p>The job will run again.</p>}
      {text !== '' && obstacle === undefined && replicas === undefined && (
        <Notice tone="warning">Enter a whole number that is 0 or more.</Notice>
      )}
      {stopsAll && <Notice tone="warning">This stops every task of the service.</Notice>}
    </ActionButton>
  )
}

function ChangeImage({ service }: Props): JSX.Element {
  const { Name, Image } = service
  const [text, setText] = useState('')
  const image = text.trim()
  return (
    <ActionButton
      text="Change image"
      submitText="Update"
      title={`Change the image of ${Name}`}
      action={image === '' ? undefined : { type: 'set-image', service: Name, image }}
      doneText={`Updating ${Name} to ${image}`}
      onOpen={() => setText(Image)}
    >
      <p>
        {isJob(service)
          ? `The job will run ${isRunByUpdates(service) ? 'again' : 'next time'} with this image.`
          : 'If the image differs, the tasks are replaced according to the update settings.'}
      </p>
      <label>
        Image
        <input
          required
          autocapitalize="off"
          spellcheck={false}
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
      </label>
    </ActionButton>
  )
}

function RunNow({ service: { Name } }: Props): JSX.Element {
  return (
    <ActionButton
      isDestructive
      text="Run now"
      title={`Run ${Name} now?`}
      action={{ type: 'run-job', service: Name }}
      doneText={`Running ${Name}`}
    >
      <p>A run that is in progress is stopped. The schedule does not change.</p>
    </ActionButton>
  )
}

function Restart({ service }: Props): JSX.Element {
  const { Name, DesiredTasks: desired } = service
  const verb = isJob(service) ? 'Run again' : 'Restart'
  const isStopped = desired === 0 && !isJob(service)
  return (
    <ActionButton
      isDestructive
      text={verb}
      title={isJob(service) ? `Run ${Name} again?` : `Restart ${Name}?`}
      action={isStopped ? undefined : { type: 'restart', service: Name }}
      doneText={isJob(service) ? `Running ${Name} again` : `Restarting ${Name}`}
      obstacle={isStopped ? `${Name} has no replicas to restart.` : undefined}
    >
      {!isStopped && (
        <p>
          {isJob(service)
            ? 'The job starts from the beginning, and any of its tasks that still run are stopped.'
            : 'Every task is replaced by a new one. Files outside volumes are lost.'}
        </p>
      )}
    </ActionButton>
  )
}

function RollBack({ service }: Props): JSX.Element {
  const { Name, HasPreviousSpec: canRollBack } = service
  const isManager = useIsManager()
  return (
    <ActionButton
      isDestructive
      text="Roll back"
      title={`Roll back ${Name}?`}
      action={canRollBack ? { type: 'roll-back', service: Name } : undefined}
      doneText={`Rolling back ${Name}`}
      obstacle={canRollBack ? undefined : `${Name} has no earlier version to return to.`}
    >
      {canRollBack && (
        <p>
          The service returns to its settings from before the last update.
          {isRunByUpdates(service) && ' The job will run again.'}
        </p>
      )}
      {canRollBack && wasRollback(service) && (
        <Notice tone="warning">
          The last update was itself a rollback, so this restores the version that was rolled back.
        </Notice>
      )}
      {canRollBack && isManager && <Changes isReversed service={service} />}
    </ActionButton>
  )
}
