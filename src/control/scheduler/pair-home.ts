/**
 * How a pair restricts the placement of its slot's next task, and of the jobs that share its data.
 */
import { wantsStandby, type Pair } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotData } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'
import { reportOf } from '../volumes/claims.ts'
import { STILL_STOPPING, homeAt, type Home } from './home.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { findSlotData, locationOf } from '../volumes/volume-records.ts'
import { pairAt, pairedSlot, reportsDueMs, takeoverDueMs } from '../state/pair-state.ts'

/** Returns the primary's node if the task has to wait for the pair, or to stay with it. */
export function pairHome(plan: Plan, service: Service, task: Task): Home | undefined {
  if (plan.indexes.standbys.size === 0 && !wantsStandby(service.spec.Labels)) return undefined
  const data = findSlotData(plan, task)
  const own = pairedSlot(plan, task)
  const paired = own ?? (data && pairAt(plan, data.current))
  if (paired === undefined)
    return data === undefined ? homeAfterDrain(plan, service, task) : undefined
  const { pair, standby } = paired
  const home = homeOn(plan, service, task, pair.primaryNodeId)
  const retryAtMs = (own ? takeoverDueMs(plan, own) : reportsDueMs(plan, paired)) ?? -Infinity
  if (retryAtMs > plan.context.nowMs) {
    const reason =
      `waiting to learn whether the standby of ${standby.serviceName}.${pair.slot} on node ` +
      `${hostnameOf(plan, standby.nodeId)} has taken over`
    return { ...home, obstacle: reason, reason, retryAtMs }
  }
  if (own === undefined) return home
  return data === undefined ? ifSuitable(plan, task, home) : ifIncomplete(plan, pair, data, home)
}

/**
 * A standby that took over during an update lacks the volumes that the update has added. The next
 * task stays pending, so that the running one is not stopped for it.
 */
function ifIncomplete({ store }: Plan, pair: Pair, data: SlotData, home: Home): Home | undefined {
  if (data.current.nodeId !== home.nodeId) return undefined
  const left = data.earlier?.find(({ name, nodeId }) => {
    return (
      nodeId === pair.standbyNodeId &&
      home.volumes.includes(name) &&
      !reportOf(store, home.nodeId, name)
    )
  })
  if (left === undefined) return undefined
  const reason =
    `waiting for volume ${left.name}, which stayed on node ${left.hostname} in a takeover; ` +
    `copy it to node ${home.hostname}, or roll the service back`
  return { ...home, obstacle: reason, reason }
}

/** The node of the retired standby already has the image. */
function homeAfterDrain(plan: Plan, service: Service, task: Task): Home | undefined {
  const retired = plan.slots.get(task.serviceId, task.slot)?.standbys.at(-1)
  const oldNodeId = plan.get('tasks', task.predecessor ?? '')?.nodeId ?? ''
  if (retired?.standby?.partnerNodeId !== oldNodeId) return undefined
  const [from, to] = [oldNodeId, retired.nodeId].map(
    (id) => plan.get('nodes', id)?.spec.Availability,
  )
  if (from !== 'drain' || to !== 'active') return undefined
  return ifSuitable(plan, task, homeOn(plan, service, task, retired.nodeId))
}

function homeOn(plan: Plan, service: Service, task: Task, nodeId: string): Home {
  return homeAt(plan, service, task, locationOf(plan, { ...task, nodeId }))
}

/** A task without data only prefers its home. */
function ifSuitable(plan: Plan, task: Task, home: Home): Home | undefined {
  const isRejected = plan.get('tasks', task.predecessor ?? '')?.status.state === 'rejected'
  if (home.obstacle !== undefined || isRejected) return undefined
  return { ...home, reason: `waiting for node ${home.hostname}: ${STILL_STOPPING}` }
}
