/** Builds the entries of `GET /containers/json` (`docker ps`). */
import type { ImageDetails } from '../../image/interfaces.ts'
import type { ApiComponents } from '../components.ts'
import { durationText } from '../../formats/quantity.ts'
import { commandOf } from './config-json.ts'
import { containerLabels, exitCodeOf, stateOf } from '../../containers/container-state.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { networkMode } from './host-config-json.ts'
import { mountsJson } from './mount-json.ts'
import { networksJson } from './network-settings-json.ts'
import { portsOf } from './port-json.ts'

/** A container on this node. */
export interface ContainerJson {
  readonly Id: string
  /** Each name starts with a slash. */
  readonly Names: readonly string[]
  readonly Image: string
  readonly Command: string
  /** Unix time in seconds. */
  readonly Created: number
  readonly Labels: Readonly<Record<string, string>>
  readonly State: string
  readonly Status: string
  readonly Ports: ReturnType<typeof portsOf>
  readonly ImageID: string
  readonly HostConfig: {
    readonly NetworkMode: unknown
    readonly Annotations?: Readonly<Record<string, string>> | undefined
  }
  readonly NetworkSettings: { readonly Networks: ReturnType<typeof networksJson> }
  readonly Mounts: ReturnType<typeof mountsJson>
  readonly SizeRw?: number
  readonly SizeRootFs?: number
}

/** A container with the facts that have to be looked up before it is filtered and listed. */
export interface ListedContainer extends NodeContainer {
  /** Undefined if the node no longer has the image. */
  readonly image: ImageDetails | undefined
  /** The image's name as it was requested, or its ID if that name has moved to another image. */
  readonly imageName: string
  readonly isPaused: boolean
}

export function containerListJson(
  components: ApiComponents,
  container: ListedContainer,
): ContainerJson {
  const { id, name, task, local, image, imageName, isPaused } = container
  return {
    Id: id,
    Names: [`/${name}`],
    Image: imageName,
    ImageID: local?.imageId ?? image?.id ?? '',
    Command: formatCommand(commandOf(container, image)),
    Created: Math.floor(Date.parse(task.meta.createdAt) / 1000) || 0,
    Ports: portsOf(container, image),
    Labels: containerLabels(task, image),
    State: isPaused ? 'paused' : stateOf(container),
    Status: formatStatus(container, components.clock.wallMs()),
    HostConfig: {
      NetworkMode: networkMode(container),
      Annotations: local?.local.annotations,
    },
    NetworkSettings: { Networks: networksJson(components, container) },
    Mounts: mountsJson(components, container),
  }
}

/** Like Docker, this quotes only the arguments that contain a space. The text is for display. */
function formatCommand([program = '', ...args]: readonly string[]): string {
  return [program, ...args.map((word) => (word.includes(' ') ? `'${word}'` : word))].join(' ')
}

/** Formats a status such as `Up 3 minutes (healthy)` or `Exited (0) 2 hours ago`. */
function formatStatus(container: ListedContainer, nowMs: number): string {
  const { timestamp, message } = container.task.status
  const { startedAt = timestamp, finishedAt = timestamp } = container.local ?? {}
  const since = (time: string): string => durationText(nowMs - Date.parse(time))
  const exitCode = exitCodeOf(container)
  const state = stateOf(container)
  switch (state) {
    case 'created':
      return 'Created'
    case 'removing':
      return 'Removal In Progress'
    case 'restarting':
      return `Restarting (${exitCode}) ${since(finishedAt)} ago`
    case 'exited':
      return exitCode === undefined ? message : `Exited (${exitCode}) ${since(finishedAt)} ago`
    case 'running':
      return `Up ${since(startedAt)}${formatRunningSuffix(container)}`
    default:
      return state satisfies never
  }
}

function formatRunningSuffix({ task, isPaused }: ListedContainer): string {
  const { health } = task.status
  if (isPaused) return ' (Paused)'
  if (health === undefined) return ''
  return health === 'starting' ? ' (health: starting)' : ` (${health})`
}
