/** A task's state history, its details, and the other attempts in its slot. */
import type { JSX } from 'preact'
import type { TaskSummary } from '../../../../../api/changes/change-json.ts'
import { nameList } from '../../../../../base/wording.ts'
import { sizeText } from '../../../../../formats/size-text.ts'
import { messageOf } from '../../api/api.ts'
import { useResource, type Resource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Card, Facts, Progress } from '../../components/layout.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { pathOf } from '../../router.tsx'
import { hasEnded } from '../../swarm/states.ts'
import { Explanation } from '../service/explanation.tsx'
import { Attempts, NodeLink } from '../service/task-tables.tsx'
import { timeline } from './timeline.ts'
import type { TaskJson } from '../../../../../api/services/task-json.ts'
import type { ContainerDetailsJson } from '../../../../../api/containers/container-json.ts'
import './task.css'

const FETCH_REFRESH_MS = 1_000

interface TaskHistoryProps {
  readonly task: TaskSummary
  readonly seen: readonly TaskSummary[]
  readonly isRemoved: boolean
}

export function TaskHistory({ task, seen, isRemoved }: TaskHistoryProps): JSX.Element {
  const { IsManager, NodeID } = useSwarm().source
  const { ID, State, ContainerID } = task
  const isPreparing = State === 'preparing' && !isRemoved
  const details = useResource<TaskJson>(IsManager ? pathOf('tasks', ID) : undefined, {
    refreshMs: isPreparing ? FETCH_REFRESH_MS : undefined,
  })
  const canInspect = ContainerID !== undefined && (IsManager || task.NodeID === NodeID)
  const container = useResource<ContainerDetailsJson>(
    canInspect ? pathOf('containers', ContainerID, 'json') : undefined,
    { version: State },
  )
  const image = details.data?.Spec.ContainerSpec.Image ?? container.data?.Config.Image
  const isPending = task.NodeID === '' && !hasEnded(task) && !isRemoved
  return (
    <>
      {isPreparing && <ImageDownload details={details} />}
      <div class="columns">
        <Card title="State history">
          <Timeline seen={seen} container={container} />
        </Card>
        <Details task={task} image={image} />
      </div>
      {isPending && <Explanation id={ID} name={ID} />}
      <Attempts task={task} />
    </>
  )
}

interface DetailsProps {
  readonly task: TaskSummary
  readonly image: string | undefined
}

function Details({ task, image }: DetailsProps): JSX.Element {
  const { ContainerID } = task
  return (
    <Card title="Details">
      <Facts
        facts={[
          ['Node', <NodeLink id={task.NodeID} />],
          ['Image', image?.replace(/(:[^/@]+)@.*/, '$1')],
          ['Desired state', task.DesiredState],
          ['Health', task.Health],
          ['Exit code', hasEnded(task) ? task.ExitCode : undefined],
          ['Container', ContainerID && <code>{ContainerID.slice(0, 12)}</code>],
        ]}
      />
    </Card>
  )
}

interface TimelineProps {
  readonly seen: readonly TaskSummary[]
  readonly container: Resource<ContainerDetailsJson>
}

function Timeline({ seen, container: { data, error } }: TimelineProps): JSX.Element {
  return (
    <>
      <ol class="timeline">
        {timeline(seen, data?.State.StartedAt).map(({ time, title, reason }) => (
          <li>
            <strong class="sentence">{title}</strong>
            <span class="muted">
              <Ago time={time} />
            </span>
            {reason !== '' && <p class="muted">{reason}</p>}
          </li>
        ))}
      </ol>
      <p class="timeline-note muted">
        The swarm stores only the latest state. Further changes appear while this page is open.
        {data === undefined &&
          error !== undefined &&
          ` The container’s start time is unknown: ${messageOf(error)}`}
      </p>
    </>
  )
}

function ImageDownload({ details }: { readonly details: Resource<TaskJson> }): JSX.Element | null {
  const download = details.data?.SkeinImageFetch
  if (download === undefined) return null
  const { CurrentBytes, TotalBytes, Sources } = download
  const age = (
    <span>
      measured <Ago time={details.timeMs ?? Number.NaN} />
    </span>
  )
  return (
    <Card title="Downloading the image" aside={age}>
      <Progress label="Downloaded" value={CurrentBytes} max={TotalBytes} />
      <p>
        {sizeText(CurrentBytes)} of {sizeText(TotalBytes)}
        {Sources.length > 0 && ` from ${nameList(Sources)}`}
      </p>
    </Card>
  )
}
