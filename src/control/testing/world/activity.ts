/** Records which features have acted on each service, so that a test can tell if they meet. */
import type { SlotVolumes } from '../../../store/tables/slot-volumes.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { isOnTrial } from '../../model/canaries.ts'
import { isStandby, shouldRun } from '../../model/task-state.ts'
import type { World } from './world.ts'

/** Whether each feature is at work when `task` is first reported to be running. */
const FEATURES = {
  canaries({ swarm }, task) {
    const service = swarm.store.get('services', task.serviceId)
    return service !== undefined && isOnTrial(service, task)
  },
  /** The service runs at a second site. */
  sites: (world, { serviceId, site }) =>
    site !== undefined &&
    world.containers.some((t) => t.serviceId === serviceId && (t.site ?? site) !== site),
  /** A standby takes over. */
  standbys: (_world, task) => task.standby !== undefined,
  /** The task's volume has been brought here for it by a final copy. */
  moves: ({ disks }, task) =>
    disks.requests.some(({ markSource, toNodeId, volumes }) => {
      const isOwn = disks.contents.namesOf(task).some((name) => volumes.includes(name))
      return markSource && toNodeId === task.nodeId && isOwn
    }),
  /** The slot's lease has passed to another node. */
  single: ({ swarm }, { partition, serviceId, slot, nodeId }) =>
    partition?.mode === 'single' &&
    swarm
      .tasks(serviceId)
      .some((t) => t.slot === slot && t.status.container && t.nodeId !== nodeId),
  jobs: (_world, task) => task.jobIteration !== undefined,
  /** Another service is running on the same volume. */
  'shared volumes'({ containers, disks: { contents } }, task) {
    const others = containers.filter(
      (t) => t.nodeId === task.nodeId && t.serviceId !== task.serviceId,
    )
    return others.some((t) => contents.namesOf(t).some((n) => contents.namesOf(task).includes(n)))
  },
} satisfies Record<string, (world: World, task: Task) => boolean>

export const FEATURE_NAMES = Object.keys(FEATURES)

/**
 * Adds `A and B` to `seen` once both features have acted on one service, the names of the rules
 * that have decided a slot, and other events.
 */
export function watchActivity(world: World, seen: Set<string>): void {
  const { store } = world.swarm
  world.swarm.rules = seen
  const acted = new Set<string>()
  const onRunning = (task: Task): void => {
    for (const [name, isAtWork] of Object.entries(FEATURES))
      if (isAtWork(world, task)) acted.add(`${task.serviceId} ${name}`)
    const names = FEATURE_NAMES.filter((name) => acted.has(`${task.serviceId} ${name}`))
    for (const pair of pairsOf(names)) seen.add(pair)
  }
  /** The running tasks that have lost their pair's turn. Only a contest wins it back. */
  const deposed = new Set<string>()
  const onTask = (before: Task | undefined, task: Task): void => {
    if (before?.standby !== undefined && shouldRun(before) && isRetired(store, task))
      seen.add('a retired standby')
    if (task.status.state !== 'running') return
    if (before?.status.state !== 'running') onRunning(task)
    else if (before.standby === undefined && task.standby !== undefined) deposed.add(task.id)
    else if (task.standby === undefined && deposed.has(task.id)) seen.add('a contested takeover')
  }
  store.onCommit((commit) => {
    for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
      if (after === undefined) continue
      if (table === 'tasks') onTask(before, after)
      else if (table === 'slotVolumes') for (const each of recordedEvents(after)) seen.add(each)
      else if (table === 'services' && after.rebalanceStatus?.moved) seen.add('a rebalancing')
      else if (table === 'services') seen.add(`the state ${after.updateStatus?.state}`)
    }
  })
}

/** Whether a standby has been given up while its node is down. */
function isRetired(store: StoreView, task: Task): boolean {
  const { status, spec } = store.get('nodes', task.nodeId) ?? {}
  const isDown = status?.state === 'down' && spec?.Availability === 'active'
  return isDown && task.desiredState === 'shutdown' && isStandby(task)
}

function recordedEvents({ usedCopy, abandoned, claims = [] }: SlotVolumes): string[] {
  return [
    ...(usedCopy ? ['a failover to a copy'] : []),
    ...(abandoned.length > 0 ? ['data left behind'] : []),
    ...(claims.some(({ choice }) => choice) ? ['a choice of data'] : []),
  ]
}

export function pairsOf(names: readonly string[]): string[] {
  return names.flatMap((name, index) =>
    names.slice(index + 1).map((other) => `${name} and ${other}`),
  )
}
