/** Ends the faults of a world, and checks that the swarm converges, rests and can be emptied. */
import { deepStrictEqual, ok } from 'node:assert/strict'
import { siteOf } from '../../../store/specs/node-labels.ts'
import { successorTaskId } from '../../../store/specs/restart-policy.ts'
import { findPair, pairDefinedBy, partnerOf, wantsStandby } from '../../../store/specs/standby.ts'
import { VOLUME_COPY_LABEL } from '../../../store/specs/service-labels.ts'
import type { Node } from '../../../store/tables/nodes.ts'
import type { Service } from '../../../store/tables/services.ts'
import { slotVolumesId } from '../../../store/tables/slot-volumes.ts'
import { isTerminal, lacksData, slotKey, type Task } from '../../../store/tables/tasks.ts'
import { isAllocated } from '../../allocator/endpoints.ts'
import { isDirty } from '../../state/outdated-tasks.ts'
import { isCanaryNode, isOnTrial } from '../../model/canaries.ts'
import { isJob } from '../../model/service-mode.ts'
import { isSingle, isStandby, isUnassigned, shouldRun } from '../../model/task-state.ts'
import { findNotice } from '../notices.ts'
import { ownersOf } from '../../model/shared-volumes.ts'
import { dataNotice } from '../../volumes/volume-notices.ts'
import { applyEvent, maybeChoose, repair } from './events.ts'
import { excuseFor, groupsOf, isServed, wantedSlots, type WantedSlot } from './gaps.ts'
import { hasCapacity, sharers, suits, volumeOf, waitsForData } from './eligible-nodes.ts'
import type { World } from './world.ts'

/** Covers the longest wait that a healed swarm has: that of a standby whose partner is silent. */
const CONVERGENCE_MS = 360_000
/** A task whose node has lost its data fails over to a copy by itself within this time. */
const FAILOVER_MS = 90_000
const POLL_MS = 5_000
/** Longer than the interval of a pair's copies, and than a node needs to become stable. */
const REST_MS = 65_000

/** The sites' own networks are repaired first, and the nodes then reach the leader one by one. */
export async function heal(world: World, first: number, gapMs: number): Promise<void> {
  const { swarm } = world
  const survivors = world.containers.filter(
    (t) => isUndisputed(world, t) && !mustHandOver(world, t),
  )
  const nodeIds = swarm.store.list('nodes').map(({ id }) => id)
  const away = nodeIds.filter((id) => swarm.unreachable.has(id))
  for (const id of world.nodes.keys()) {
    if (nodeIds.includes(id)) repair(world, id)
    else world.powerOff(id)
  }
  swarm.behaviours.clear()
  swarm.withoutRestarts.clear()
  swarm.holders.delayMaxMs = 1
  for (const id of away) world.offline.add(id)
  for (const id of [...away.splice(first % away.length), ...away]) {
    await applyEvent(world, ['repair', id])
    await world.wait(gapMs)
  }
  if (survivors.length > 0) await world.wait(20_000)
  for (const { id, nodeId, serviceName, slot } of survivors) {
    // The availability oracle has judged any stop that the leader ordered.
    const isRestarted = swarm.store.get('tasks', successorTaskId(id)) !== undefined
    const isOrdered = !world.node(nodeId).isWanted(id) && !isRestarted
    const isRunning = world.node(nodeId).started.some((task) => task.id === id)
    ok(isRunning || isOrdered, `pairs: healing has restarted ${serviceName}.${slot}`)
  }
  for (const id of nodeIds) {
    world.setDisk(id, 'ssd')
    await applyEvent(world, ['activate', id])
  }
}

/** Whether the task is its pair's only one, and no later turn or other branch can displace it. */
function isUndisputed(world: World, task: Task): boolean {
  const key = slotKey(task)
  const { pair, rule } = world.node(task.nodeId).sides.get(key) ?? {}
  if (pair === undefined || !rule?.isPrimary || task.status.state !== 'running') return false
  const other = world.node(partnerOf(pair, task.nodeId) ?? '').sides.get(key)
  const isAlone = world.containers.filter((each) => slotKey(each) === key).length === 1
  const hasBranch = other === undefined || other.rule.memory.use !== undefined
  const isKnown = world.swarm.store.get('tasks', task.id) !== undefined
  return isAlone && isKnown && !hasBranch && other.rule.turn <= rule.turn
}

function mustHandOver({ swarm: { store } }: World, task: Task): boolean {
  const isDrained = store.get('nodes', task.nodeId)?.spec.Availability === 'drain'
  return isDrained || findPair(store, task)?.isRequested === true
}

/** Does what an operator would have to do, and nothing else, until every service has converged. */
export async function converge(world: World): Promise<void> {
  const { store } = world.swarm
  const retried = new Set<string>()
  const problems = (): string[] => store.list('services').flatMap((s) => problemsOf(world, s))
  let choices = 0
  for (let waitedMs = 0, calmPolls = 0; calmPolls < 2; waitedMs += POLL_MS) {
    ok(waitedMs < CONVERGENCE_MS, `convergence: ${problems().join('; ')}`)
    const before = lastChange(world)
    await world.wait(POLL_MS)
    for (const service of store.list('services')) await attendTo(world, service, retried)
    const waiting = store.list('slotVolumes').filter((record) => adviceFor(world, record.id))
    const isOverdue = waitedMs > FAILOVER_MS
    if (isOverdue) choices += waiting.filter(({ id }) => followAdvice(world, id)).length
    ok(choices < 20, 'convergence: the advice does not help')
    const isCalm = lastChange(world) === before && (waiting.length === 0 || isOverdue)
    calmPolls = isCalm && problems().length === 0 ? calmPolls + 1 : 0
  }
}

/** A paused update gets one new version, canaries are promoted, and global tasks accept a loss. */
async function attendTo(world: World, service: Service, retried: Set<string>): Promise<void> {
  const { id, spec, updateStatus, canary } = service
  const { nodeId } = world.swarm.tasks(id).find((t) => t.slot === 0 && lacksData(t)) ?? {}
  if (nodeId && waitsForData(service)) maybeChoose(world, service, { nodeId, slots: [] })
  if (updateStatus?.state.endsWith('paused') && !retried.has(id)) {
    retried.add(id)
    await applyEvent(world, ['update', spec.Name])
  } else if (['waiting', 'unmatched'].includes(canary?.state ?? '') || lacksRoom(world, service))
    await applyEvent(world, ['promote', spec.Name])
}

/** A canary that fits nowhere proves nothing, so the phase lasts until its promotion is forced. */
function lacksRoom({ swarm }: World, service: Service): boolean {
  const { store } = swarm
  return swarm.tasks(service.id).some((task) => {
    if (!shouldRun(task) || !isUnassigned(task) || !isOnTrial(service, task)) return false
    const place = { service, slot: task.slot, site: task.site }
    return !store.list('nodes').some((node) => {
      const isCandidate = isCanaryNode(service, node) && [node.id, ''].includes(task.nodeId)
      return isCandidate && suits(place, node) && hasCapacity(store, place, node)
    })
  })
}

function lastChange({ swarm: { store } }: World): number {
  const objects = [...store.list('tasks'), ...store.list('services')]
  return Math.max(0, ...objects.map(({ meta }) => meta.version))
}

function adviceFor({ swarm: { store } }: World, recordId: string): string | undefined {
  const record = store.get('slotVolumes', recordId)
  const service = store.get('services', record?.serviceId ?? '')
  return record && service && findNotice(store, record, 'volume-missing')?.advice
}

function followAdvice(world: World, recordId: string): boolean {
  const [advice, record] = [
    adviceFor(world, recordId),
    world.swarm.store.get('slotVolumes', recordId),
  ]
  if (advice === undefined || record === undefined) return false
  const nodeId = /--node host-(\S+)/.exec(advice)?.[1] ?? ''
  return maybeChoose(world, world.swarm.service(record.serviceId), { nodeId, slots: [record.slot] })
}

function problemsOf(world: World, service: Service): string[] {
  const { store } = world.swarm
  const { Name: name } = service.spec
  const slots = wantedSlots(world, service)
  const isExcused = (slot: WantedSlot): boolean => excuseFor(world, slot, () => true) !== undefined
  // An update stalls at a slot whose new task has nowhere to go, unless it is beyond the capacity.
  const isStalled = slots.some((slot) => {
    const fits = slot.nodes.some((node) => hasCapacity(store, slot, node))
    if (!fits && slot.tasks.every(isUnassigned)) return false
    const isWaiting = slot.tasks.some(
      (task) => task.status.state !== 'running' || isDirty(store, service, task),
    )
    return (isWaiting || slot.tasks.length === 0) && isExcused(slot)
  })
  const groups = groupsOf(store, service)
  const strays = world.containers.filter((task) => {
    const isInGroup = groups.some((g) => g.has(task) && g.nodes.some((n) => n.id === task.nodeId))
    return (
      task.serviceId === service.id && !(isInGroup && world.node(task.nodeId).isWanted(task.id))
    )
  })
  const count = groups.reduce((sum, group) => sum + group.count, 0)
  // Another service may have taken its port.
  const isUpdatable = !isStalled && isAllocated(service)
  return [
    slots.length > count && !isJob(service.spec) && `${name} has too many slots`,
    isUpdatable && service.canary && `${name} is stuck with its canaries ${service.canary.state}`,
    ...strays.map(({ nodeId }) => !isStalled && `${name} runs on the ineligible node ${nodeId}`),
    ...slots.map((slot) => {
      const reasons = slot.tasks.map(({ status }) => status.err ?? status.state).join(', ')
      const isDue = (): boolean => !isExcused(slot) || slot.tasks.some(isAboutToRun)
      if (!isServed(world, slot)) return isDue() && `${slot.name} is down (${reasons})`
      if (isStalled) return false
      if (slot.tasks.length > 1) return `${slot.name} has several tasks (${reasons})`
      if (slot.tasks.some((task) => isDirty(store, service, task)))
        return `${slot.name} is outdated`
      return standbyProblem(world, slot)
    }),
  ].filter((problem) => typeof problem === 'string')
}

/** A failed task is restarted in place. A new leader grants leases once the old ones have ended. */
function isAboutToRun({ partition, desiredState, status: { state, err } }: Task): boolean {
  if (state === 'failed') return true
  return partition !== undefined && desiredState === 'running' && state === 'ready' && !err
}

function standbyProblem(world: World, slot: WantedSlot): string | undefined {
  const { store } = world.swarm
  const { service, name, tasks } = slot
  const key = slotKey({ serviceId: service.id, slot: slot.slot })
  const standby = store.find('tasks', 'slot', key).find((task) => pairDefinedBy(task))
  const primary = store.get('nodes', tasks[0]?.nodeId ?? '')
  if (!wantsStandby(service.spec.Labels)) return standby && `${name} has an unwanted standby`
  if (standby === undefined)
    return hasSpare(world, slot, primary) ? `${name} has no standby` : undefined
  if (findPair(store, standby)?.primaryNodeId !== primary?.id) return `${name} is not its primary`
  if (world.containers.some(({ id }) => id === standby.id)) return `${name} runs twice`
  if (!canTakeOver(standby)) return `${name} has no ready standby`
  return isDirty(store, service, standby) ? `the standby of ${name} is outdated` : undefined
}

function canTakeOver(standby: Task): boolean {
  const { state, pair } = standby.status
  return !isUnassigned(standby) && !isTerminal(state) && pair?.isReady === true
}

/** Standbys get only the capacity that is left, and must suit the jobs that follow them. */
function hasSpare({ swarm: { store }, disks }: World, slot: WantedSlot, primary?: Node): boolean {
  const { service } = slot
  if (service.spec.TaskTemplate.Placement?.MaxReplicas || sharers(store, service)[1]) return false
  const volume = volumeOf(service.spec)?.replace('{{.Task.Slot}}', String(slot.slot))
  return slot.nodes.some((node) => {
    const tasks = store.find('tasks', 'nodeId', node.id).filter(shouldRun)
    const isFree = !tasks.some(isStandby) && !disks.volumes.has(`${node.id}/${volume}`)
    const isNeighbour = node !== primary && siteOf(node) === siteOf(primary)
    return isNeighbour && isFree && hasCapacity(store, slot, node)
  })
}

/** Accepted notices must not come back with a new leader, and a healthy swarm decides nothing. */
export async function assertAtRest(world: World): Promise<void> {
  const { store } = world.swarm
  const { keptCount } = world.disks.contents
  for (const { spec } of store.list('services'))
    await applyEvent(world, ['accept volumes', spec.Name])
  const homes = new Map(store.list('slotVolumes').map(({ id, current }) => [id, current.nodeId]))
  const running = new Set(
    world.containers.map((task) => slotVolumesId(task.serviceName, task.slot)),
  )
  await applyEvent(world, ['restart leader'])
  await world.wait(2_000)
  // A removed task is kept until its lease has run out.
  const leased = store.list('tasks').filter((t) => t.desiredState === 'remove' && isSingle(t))
  const decisions = (): object[] =>
    [
      ...store.list('services').flatMap((service) => versionsAtRest(world, service)),
      ...store.list('tasks').map(({ id, nodeId, desiredState }) => ({ id, nodeId, desiredState })),
      ...store.list('slotVolumes').map(({ id, current }) => ({ id, current })),
    ].filter(({ id }) => !leased.some((task) => task.id === id))
  const before = decisions()
  await world.wait(REST_MS)
  deepStrictEqual(decisions(), before, 'convergence: the leader keeps changing its decisions')
  // A scheduled copy may now set the accepted data aside, which causes a new notice.
  if (world.disks.contents.keptCount > keptCount) return
  for (const record of store.list('slotVolumes').filter(({ serviceId }) => serviceId !== '')) {
    // A slot that was still waiting for a lease has only now started without its data.
    if (!running.has(record.id) && homes.get(record.id) !== record.current.nodeId) continue
    const notice = dataNotice(store, record, record.current.nodeId)
    ok(notice === undefined, `data: a notice has come back: ${notice?.message}`)
  }
}

/** A service's objects may only be rewritten at rest to record the regular copies of its data. */
function versionsAtRest({ swarm }: World, service: Service): { id: string; version: number }[] {
  const { store } = swarm
  const records = store.find('slotVolumes', 'serviceId', service.id)
  // A service that no longer mounts a volume keeps its record, which follows the others' copies.
  const owners = records
    .flatMap(({ current }) => ownersOf(store, current.nodeId, current.volumes))
    .flatMap(({ serviceId }) => store.get('services', serviceId) ?? [])
  const isCopied = [...sharers(store, service), ...owners].some(
    ({ spec: { Labels = {} } }) => VOLUME_COPY_LABEL in Labels || wantsStandby(Labels),
  )
  const objects = isCopied ? [service] : [service, ...swarm.tasks(service.id), ...records]
  return objects.map(({ id, meta }) => ({ id, version: meta.version }))
}

export async function assertRemovable(world: World): Promise<void> {
  const { swarm } = world
  for (const { spec } of swarm.store.list('services'))
    await applyEvent(world, ['remove', spec.Name])
  // A task with a contract is kept until its lease has run out.
  for (let polls = 0; polls < 10 && swarm.store.list('tasks').length > 0; polls += 1)
    await world.wait(POLL_MS)
  const left = [...world.containers, ...swarm.store.list('tasks')]
  ok(left.length === 0, `convergence: ${left[0]?.serviceName} has left a task behind`)
  await swarm.depose()
  await world.disks.stop()
  ok(swarm.clock.pending === 0, 'convergence: a timer is left')
}
