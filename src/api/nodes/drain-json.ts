/** The progress of a drain, which `GET /nodes/{id}` reports as `SkeinDrain`. */
import { hasStopped } from '../../control/model/node-condition.ts'
import { shouldRun, withoutStandbys } from '../../control/model/task-state.ts'
import { slotWait } from '../../control/slot/reason.ts'
import { moveText } from '../../control/volumes/move-text.ts'
import { dataOfRecord } from '../../control/volumes/slot-data.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { holdsResources } from '../../store/tables/tasks.ts'
import { slotName } from '../../store/task-names.ts'
import type { StoreView } from '../../store/view.ts'

interface SlotJson {
  /** Such as `db.1`. */
  readonly Name: string
  readonly Volumes: readonly string[]
}

export interface DrainJson {
  /** Whether all tasks have ended and all volumes with `skein.volumes=move` have left. */
  readonly Done: boolean
  /** The number of tasks that may still be running. */
  readonly Tasks: number
  /** Why the leader has not stopped those that it still wants to run. */
  readonly Waiting: readonly { readonly Name: string; readonly Reason: string }[]
  /** `Stuck` means that the move will not finish unless something changes. */
  readonly Moving: readonly (SlotJson & { readonly Message: string; readonly Stuck: boolean })[]
  /** The data that the drain leaves on the node. */
  readonly Staying: readonly SlotJson[]
}

/** Returns undefined unless the node is drained. */
export function drainJson(store: StoreView, node: Node, wallMs: number): DrainJson | undefined {
  if (node.spec.Availability !== 'drain') return undefined
  const isDown = node.status.state === 'down'
  const own = store.find('tasks', 'nodeId', node.id)
  const Waiting = withoutStandbys(own.filter(shouldRun)).flatMap((task) => {
    const wait = slotWait(store, task, wallMs)
    return wait === undefined ? [] : { Name: slotName(task), Reason: wait.reason }
  })
  const Tasks = own.filter((task) => {
    // An ended task that should still run may be restarted by its node.
    return !hasStopped(store, task) || (!isDown && holdsResources(task) && task.status.container)
  }).length
  const nameOf = ({ serviceId, slot }: SlotVolumes): string =>
    `${store.get('services', serviceId)?.spec.Name}.${slot}`
  const records = store
    .list('slotVolumes')
    .filter(({ serviceId }) => store.get('services', serviceId) !== undefined)
  const isMoving = (record: SlotVolumes): boolean =>
    record.current.nodeId === node.id && dataOfRecord(store, record)?.isMovable === true
  const Moving = records.filter(isMoving).map((record) => ({
    Name: nameOf(record),
    Volumes: record.current.volumes,
    Message: isDown ? 'waiting for the node, which is down' : moveText(store, record),
    Stuck: isDown || record.move?.error !== undefined,
  }))
  const Staying = records.flatMap((record) => {
    const { current, abandoned, renamed = [] } = record
    const Volumes = [...(isMoving(record) ? [] : [current]), ...abandoned, ...renamed]
      .filter(({ nodeId }) => nodeId === node.id)
      .flatMap(({ volumes }) => volumes)
    return Volumes.length === 0 ? [] : { Name: nameOf(record), Volumes }
  })
  return { Done: Tasks === 0 && Moving.length === 0, Tasks, Waiting, Moving, Staying }
}
