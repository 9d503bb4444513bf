/** Decides which tasks the board shows, in which column and in which order. */
import type { NodeSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'
import { siteName } from '../../swarm/sites.ts'
import { hasEnded, isWanted, slotKey, taskLabel, type StateLabel } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'

export interface Tile extends StateLabel {
  readonly task: TaskSummary
  /** `web.2`, or just `agent` for a global service, because the column names the node. */
  readonly name: string
  /** The position of the task's service in alphabetical order. */
  readonly serviceRank: number
}

export interface BoardColumn {
  /** Undefined for the last column, which holds the tasks that have no node yet. */
  readonly node: NodeSummary | undefined
  readonly tiles: readonly Tile[]
}

/** A filter that matches a node or its site keeps all its tasks. Others match names and states. */
export function boardColumns(swarm: SwarmState, filter: string): readonly BoardColumn[] {
  const byNode = Map.groupBy(currentTiles(swarm), ({ task }) => task.NodeID)
  // Workers rank after managers. The leader's column stays in place when it changes.
  const nodes = [...swarm.nodes.values()].toSorted(
    (a, b) => byName(a.Role, b.Role) || byName(a.Name, b.Name),
  )
  const needle = filter.trim().toLowerCase()
  const matches = (text: string): boolean => text.toLowerCase().includes(needle)
  return [...nodes, undefined].flatMap((node) => {
    const all = byNode.get(node?.ID ?? '') ?? []
    if (node !== undefined && (matches(node.Name) || matches(siteName(node))))
      return [{ node, tiles: all }]
    const tiles = all.filter(({ name, text }) => matches(name) || matches(text))
    return tiles.length === 0 ? [] : [{ node, tiles }]
  })
}

function currentTiles(swarm: SwarmState): readonly Tile[] {
  const services = [...swarm.services.values()].toSorted((a, b) => byName(a.Name, b.Name))
  const ranks = new Map(services.map(({ ID }, rank) => [ID, rank]))
  const tasks = [...swarm.tasks.values()]
  const shown = tasks.filter((task) => isOnBoard(task, swarm))
  // Most tasks are history, which matters only for services with a task that is waiting to start.
  const waiting = new Set(shown.filter(isWaiting).map(({ ServiceID }) => ServiceID))
  const failedSlots = slotsThatLastFailed(
    tasks.filter((task) => waiting.has(task.ServiceID) && !isWaiting(task)),
  )
  return shown
    .flatMap((task): Tile[] => {
      const serviceRank = ranks.get(task.ServiceID) ?? -1
      const service = services[serviceRank]
      if (service === undefined) return []
      const plain = taskLabel(task, swarm)
      const isRestart = plain.tone === 'busy' && isWaiting(task) && failedSlots.has(slotKey(task))
      const label: StateLabel = isRestart ? { tone: 'bad', text: 'restarting' } : plain
      const name = task.Slot > 0 ? `${service.Name}.${task.Slot}` : service.Name
      return [{ ...label, task, name, serviceRank }]
    })
    .toSorted((a, b) => a.serviceRank - b.serviceRank || a.task.Slot - b.task.Slot)
}

function isWaiting(task: TaskSummary): boolean {
  return task.State !== 'running' && !hasEnded(task) && isWanted(task)
}

function isOnBoard(task: TaskSummary, swarm: SwarmState): boolean {
  // A failed task that is still wanted has not been replaced.
  if (hasEnded(task)) return isWanted(task) && taskLabel(task, swarm).tone === 'bad'
  return isWanted(task) || swarm.nodes.get(task.NodeID)?.State === 'ready'
}

function slotsThatLastFailed(tasks: readonly TaskSummary[]): ReadonlySet<string> {
  const latest = new Map<string, TaskSummary>()
  for (const task of tasks) {
    const slot = slotKey(task)
    if ((latest.get(slot)?.CreatedAt ?? '') <= task.CreatedAt) latest.set(slot, task)
  }
  const failed = [...latest].filter(([, { State }]) => State === 'failed' || State === 'rejected')
  return new Set(failed.map(([slot]) => slot))
}

export function isSameColumn(a: BoardColumn, b: BoardColumn): boolean {
  if (a.node !== b.node || a.tiles.length !== b.tiles.length) return false
  return a.tiles.every((tile, index) => {
    const other = b.tiles[index]
    return other?.task === tile.task && other.text === tile.text && other.name === tile.name
  })
}
