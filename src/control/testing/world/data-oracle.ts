/**
 * Checks the invariants of volumes against the contents of the disks. It judges a start by the
 * writes that the volume holds, and never by the versions on which the swarm relies.
 * - No write is destroyed, and two tasks of a slot never use one volume unless it is `start-first`.
 * - A slot leaves its data only when it must, and only if its labels allow that.
 * - A start without the last writes is reported, and nothing else is.
 * - Services that share a volume are together, or are reported.
 */
import { assert, defined } from '../../../base/assert.ts'
import { isPinned } from '../../../store/specs/service-labels.ts'
import { isPerSite } from '../../../store/specs/site-replicas.ts'
import type { Service } from '../../../store/tables/services.ts'
import { slotVolumesId } from '../../../store/tables/slot-volumes.ts'
import { slotKey, type Task } from '../../../store/tables/tasks.ts'
import { isUsable } from '../../model/node-condition.ts'
import { siteOfSlot } from '../../model/site-slots.ts'
import { isPlaced, isStandby, shouldRun } from '../../model/task-state.ts'
import { claimsOf } from '../../volumes/claims.ts'
import { dataOfRecord } from '../../volumes/slot-data.ts'
import { divergedVolumes, splitPartners } from '../../volumes/data-conflicts.ts'
import { hasOneSlot } from '../../volumes/partners.ts'
import { dataNotice } from '../../volumes/volume-notices.ts'
import { hasCapacity, sharers, suits, takesDataAlong, volumeOf } from './eligible-nodes.ts'
import type { World } from './world.ts'

/** How long the leader may take to report a start without data, once it sees the task run. */
const NOTICE_MS = 2_000

/** A task that is stopped sooner may fall to a decision that the leader made before it started. */
const IN_FLIGHT_MS = 80

/** How long a decision to leave a node may take to reach the store, or to check a copy. */
const DECISION_MS = 2_000

export class DataOracle {
  readonly #world: World
  /** `service.slot volume` → the task that last ran there. */
  readonly #writers = new Map<string, Task>()
  /** `service.slot volume` → when its last writer’s node was last unable to run the slot. */
  readonly #evictedMs = new Map<string, number>()
  /** `service.slot volume` → the node to which the slot was last assigned. */
  readonly #assignedNodes = new Map<string, string>()
  /** The tasks that the leader has only just seen running → since when. */
  readonly #newWriters = new Map<string, number>()
  /** The tasks that have started without their slot's last writes → when they began to run. */
  readonly #unreported = new Map<string, number | undefined>()
  /** The key of each pair that has left writes behind → the task that made them. */
  readonly #displaced = new Map<string, Task>()
  /** The names of the volumes that a task has ever found incomplete. */
  readonly #incomplete = new Set<string>()
  /** All tasks that have started, in order. */
  readonly #history: Task[] = []
  /** The services that have been `start-first`. */
  readonly #overlapping = new Set<string>()
  #hasLostDisk = false
  #hasHadOutage = false

  constructor(world: World) {
    this.#world = world
    world.swarm.store.onCommit((commit) => {
      for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
        if (table === 'nodes') this.#hasHadOutage ||= (after?.status.state ?? 'down') === 'down'
        if (table === 'services' && after?.spec.UpdateConfig?.Order === 'start-first')
          this.#overlapping.add(after.spec.Name)
        if (table === 'tasks' && after !== undefined) this.#onTask(before, after)
      }
    })
    world.onStart = (task) => this.#onStart(task)
    world.onOperator = (action) => (action === 'choose' ? this.#onChoice() : this.#onDismissal())
    world.afterEachEvent.push((type) => {
      this.#hasLostDisk ||= type === 'replace disk'
      this.#noteEvictions()
    })
    world.swarm.afterEachStep.push(() => this.#check())
  }

  /** Call once the swarm has converged. */
  assertSettled(): void {
    const { swarm, disks, containers } = this.#world
    const destroyed = disks.lostWriters()
    assert(this.#hasLostDisk || destroyed.length === 0, 'data: writes were destroyed')
    for (const task of containers) {
      const name = this.#nameOf(task)
      if (name === undefined) continue
      const [key, isReported] = [keyOf(task, name), this.#isReported(task)]
      const displaced = this.#displaced.get(key)
      // A pair's lasting notice is about data that was set aside. A lost disk or node leaves none.
      const isComplete =
        displaced === undefined ||
        destroyed.includes(displaced.id) ||
        swarm.store.get('nodes', displaced.nodeId) === undefined ||
        disks.hasWritesOf(task, displaced.id)
      assert(isComplete || isReported, `data: the pair of ${key} lacks writes, and nothing says so`)
      assert(!isReported || this.#mayHaveLoss(task, name), `data: ${key} has a false notice`)
      // An operator may have had another slot on this node start empty on the same name.
      const isShared = containers.some(
        (t) => t !== task && t.nodeId === task.nodeId && this.#nameOf(t) === name,
      )
      const { err } = isShared ? {} : disks.contents.admit(task)
      assert(err === undefined, `data: the record of ${key} does not claim the live data: ${err}`)
      assert(!this.#isSecretlySplit(task), `data: ${key} is split, and nothing says so`)
    }
  }

  #mayHaveLoss(task: Task, name: string): boolean {
    const { disks } = this.#world
    const writers = this.#history.filter((other) => this.#nameOf(other) === name)
    const isComplete = writers.every(
      ({ id, site }) => (site ?? task.site) !== (task.site ?? site) || disks.hasWritesOf(task, id),
    )
    // A notice also covers the volumes that the slot has had before, and those that were renamed.
    const hasOthers = this.#history.some(
      (other) => other.serviceName === task.serviceName && this.#nameOf(other) !== name,
    )
    const isRenamed = disks.volumes.keys().some((path) => path.includes(`/${name}-kept-`))
    // The leader cannot know that a scheduled copy has missed no write.
    const isCopy = disks.requests.some((r) => !r.markSource && r.toNodeId === task.nodeId)
    return !isComplete || hasOthers || isRenamed || isCopy || this.#incomplete.has(name)
  }

  #isSecretlySplit(task: Task): boolean {
    const { store } = this.#world.swarm
    const partners = this.#partnersOf(task).map(({ id }) => id)
    const tasks = this.#world.containers.filter((each) => {
      // A partner whose update has stalled may still run on another volume.
      const isAlike = each.site === task.site && this.#nameOf(each) === this.#nameOf(task)
      return isAlike && partners.includes(each.serviceId)
    })
    const records = tasks.flatMap((each) => this.#recordOf(each) ?? [])
    const isKnown = records.some((record) => {
      const data = dataOfRecord(store, record)
      return record.separate ?? (data && splitPartners(data).length > 0)
    })
    return new Set(tasks.map(({ nodeId }) => nodeId)).size > 1 && !isKnown
  }

  /** Returns the task's service, and the others that expect the same files. */
  #partnersOf({ serviceId }: Task): Service[] {
    const { store } = this.#world.swarm
    const service = store.get('services', serviceId)
    if (service === undefined || !hasOneSlot(service.spec)) return []
    if (volumeOf(service.spec)?.includes('{{') !== false) return []
    return sharers(store, service).filter(({ spec }) => {
      return hasOneSlot(spec) && isPerSite(store, spec) === isPerSite(store, service.spec)
    })
  }

  /** The losses that have been reported are settled once the notices are dismissed. */
  #onDismissal(): void {
    for (const [key, writer] of this.#writers)
      if (this.#isReported(writer)) this.#writers.delete(key)
    this.#unreported.clear()
    this.#displaced.clear()
  }

  /** The earlier writes to a volume no longer count once an operator has chosen its data. */
  #onChoice(): void {
    const claims = this.#world.swarm.store.list('slotVolumes').flatMap(claimsOf)
    for (const { name } of claims.filter(({ choice }) => choice !== undefined)) {
      this.#incomplete.add(name)
      for (const key of this.#writers.keys())
        if (key.endsWith(` ${name}`)) this.#writers.delete(key)
    }
    this.#unreported.clear()
    this.#displaced.clear()
  }

  #onTask(before: Task | undefined, task: Task): void {
    const name = this.#nameOf(task)
    if (name === undefined || !shouldRun(task)) return
    const nowMs = this.#world.swarm.clock.monotonicMs()
    if (isPlaced(before, task) && !isStandby(task) && task.restartDelay === undefined)
      this.#onAssignment(task, name)
    if (before !== undefined && isStandby(before) && !isStandby(task)) this.#onAdoption(task, name)
    if (task.status.state !== 'running' || before?.status.state === 'running') return
    if (this.#unreported.has(task.id)) this.#unreported.set(task.id, nowMs)
    this.#newWriters.set(task.id, nowMs)
  }

  /** While a pair is split, a task can win the turn back without starting again. */
  #onAdoption(task: Task, name: string): void {
    const writer = this.#writers.get(keyOf(task, name))
    if (writer !== undefined && task.status.state === 'running' && this.#lacks(task, writer))
      this.#displaced.set(keyOf(task, name), writer)
  }

  #onAssignment(task: Task, name: string): void {
    const key = keyOf(task, name)
    const hasMoved = this.#assignedNodes.get(key) !== task.nodeId
    this.#assignedNodes.set(key, task.nodeId)
    // A job follows the takeovers of the service whose volume it shares.
    if (!hasMoved || (task.jobIteration !== undefined && this.#isPaired(task.nodeId, name))) return
    // A pair decides by itself which branch continues, and the leader only follows.
    if (this.#world.node(task.nodeId).sides.get(slotKey(task))?.rule.isPrimary) return
    const writer = this.#writers.get(key)
    if (writer === undefined || writer.nodeId === task.nodeId || !this.#lacks(task, writer)) return
    this.#noteEvictions()
    const sinceMs = this.#world.swarm.clock.monotonicMs() - (this.#evictedMs.get(key) ?? -Infinity)
    const isReported = this.#isReported(task) || this.#isReportedByService(task)
    if (sinceMs > DECISION_MS && !isReported && !this.#wasLostAfterMove(task, writer))
      this.#world.fail(`data: ${key} was moved from ${writer.nodeId} to ${task.nodeId} needlessly`)
  }

  /** An idle slot's data may have moved to a node whose disk was then replaced. */
  #wasLostAfterMove(task: Task, writer: Task): boolean {
    const { current, copies = [] } = this.#recordOf(task) ?? {}
    const wasMoved = copies.some(({ nodeId, isLeftover }) => isLeftover && nodeId === writer.nodeId)
    return wasMoved && this.#hasLostDisk && current?.nodeId === task.nodeId
  }

  /** Notes the slots that cannot run where they last ran, alone or with their partners. */
  #noteEvictions(): void {
    const { swarm, disks } = this.#world
    // The leader may already be reacting to the eviction of a task that has only just started.
    const recent = [...this.#newWriters.keys()].flatMap((id) => swarm.store.get('tasks', id) ?? [])
    for (const writer of [...this.#writers.values(), ...recent]) {
      const node = swarm.store.get('nodes', writer.nodeId)
      const [service] = swarm.store.find('services', 'name', writer.serviceName)
      const canStay = (each: Service): boolean => {
        // A slot returns to its site when its service gets the label again.
        const bound = (service && siteOfSlot(swarm.store, service, writer.slot)) ?? writer.site
        const site = isPerSite(swarm.store, each.spec) ? bound : undefined
        const place = { service: each, slot: writer.slot, site }
        return node !== undefined && suits(place, node) && hasCapacity(swarm.store, place, node)
      }
      const isHome = node !== undefined && isUsable(node) && disks.contents.existFor(writer)
      if (!isHome || service === undefined || !sharers(swarm.store, service).every(canStay))
        this.#evictedMs.set(keyOf(writer, this.#nameOf(writer) ?? ''), swarm.clock.monotonicMs())
    }
  }

  #onStart(task: Task): void {
    const name = this.#nameOf(task)
    if (name === undefined) return
    const writer = this.#writers.get(keyOf(task, name))
    const isLossy = writer !== undefined && this.#lacks(task, writer)
    this.#history.push(task)
    if (isLossy) this.#onLossyStart(task, name, writer)
  }

  #onLossyStart(task: Task, name: string, writer: Task): void {
    const { swarm, disks } = this.#world
    const key = keyOf(task, name)
    this.#incomplete.add(name)
    const node = this.#world.node(task.nodeId)
    const { writes } = defined(disks.volumes.get(`${task.nodeId}/${name}`), 'an open volume')
    if (this.#isPaired(task.nodeId, name)) {
      // The service that has the standby reports a takeover for its jobs too.
      if (task.jobIteration === undefined) this.#displaced.set(key, writer)
      assert(writes.size > 0 || this.#hasLostDisk, `data: the pair of ${key} started empty`)
      return
    }
    // The takeover has been judged, and this is a restart after the pair has ended.
    if (this.#displaced.get(key) === writer) return
    // A node that has not heard of a failover restarts its task on the old data.
    if (!node.isWanted(task.id) || (task.attempt > 0 && swarm.unreachable.has(node.id))) return
    this.#unreported.set(task.id, undefined)
    // The slot may have followed a partner before it had its present labels.
    if (this.#isReported(task)) return
    const service = swarm.store.get('services', task.serviceId)
    if (service === undefined) return
    const isFailover = (this.#hasHadOutage || this.#hasLostDisk) && disks.received.has(writes)
    const isProtected = isPinned(service.spec.Labels) || (takesDataAlong(service) && !isFailover)
    assert(!isProtected, `data: ${key} has started on ${task.nodeId} without its data`)
  }

  #isPaired(nodeId: string, name: string): boolean {
    const node = this.#world.node(nodeId)
    const paired = [...node.sides.keys()].flatMap((each) => node.tasksIn(each))
    return paired.some((task) => this.#nameOf(task) === name)
  }

  /**
   * Whether the task's volume lacks writes of `writer`, unless another service has since run on
   * that volume. That start was judged too.
   */
  #lacks(task: Task, writer: Task): boolean {
    const later = this.#history.slice(this.#history.findIndex(({ id }) => id === writer.id) + 1)
    const partners = later.filter(({ serviceName }) => serviceName !== task.serviceName)
    return ![writer, ...partners].some(({ id }) => this.#world.disks.hasWritesOf(task, id))
  }

  #check(): void {
    const { swarm, disks, containers } = this.#world
    const { store, clock } = swarm
    this.#promoteWriters()
    this.#noteEvictions()
    assert(disks.overwrites.length === 0, `data: a copy has overwritten ${disks.overwrites[0]}`)
    for (const [id, sinceMs = Infinity] of this.#unreported) {
      const task = store.get('tasks', id)
      const node = store.get('nodes', task?.nodeId ?? '')
      const isCurrent = task && shouldRun(task) && node && isUsable(node)
      if (!isCurrent || this.#isReported(task) || this.#isReportedByService(task))
        this.#unreported.delete(id)
      else if (swarm.control.planner === undefined) this.#unreported.set(id, clock.monotonicMs())
      else {
        const message = `data: ${task.serviceName}.${task.slot} lacks data, and nothing says so`
        assert(clock.monotonicMs() - sinceMs < NOTICE_MS, message)
      }
    }
    const uses = containers.flatMap((task) => {
      const name = this.#overlapping.has(task.serviceName) ? undefined : this.#nameOf(task)
      return name === undefined ? [] : `${keyOf(task, name)} on ${task.nodeId}`
    })
    const twice = uses.find((use, position) => uses.indexOf(use) !== position)
    assert(twice === undefined, `data: two tasks use ${twice}`)
  }

  #promoteWriters(): void {
    const { store, clock, latencyMs } = this.#world.swarm
    for (const [id, sinceMs] of this.#newWriters) {
      const task = store.get('tasks', id)
      if (task === undefined || !shouldRun(task)) this.#newWriters.delete(id)
      else if (clock.monotonicMs() - sinceMs >= IN_FLIGHT_MS + latencyMs) {
        this.#newWriters.delete(id)
        const key = keyOf(task, this.#nameOf(task) ?? '')
        this.#writers.set(key, task)
        // A standby takes over without an assignment.
        this.#assignedNodes.set(key, task.nodeId)
      }
    }
  }

  #isReported(task: Task): boolean {
    const { store } = this.#world.swarm
    const record = this.#recordOf(task)
    if (record === undefined) return false
    const notice = dataNotice(store, record, record.current.nodeId)
    return notice !== undefined || divergedVolumes(store, record).length > 0
  }

  /** A job's loss may be reported by the service whose volume it shares. */
  #isReportedByService(job: Task): boolean {
    const isSharer = (task: Task): boolean =>
      task.nodeId === job.nodeId && this.#nameOf(task) === this.#nameOf(job)
    const users = job.jobIteration === undefined ? [] : this.#world.containers.filter(isSharer)
    return users.some((task) => this.#isReported(task))
  }

  #recordOf({ serviceName, slot }: Task) {
    return this.#world.swarm.store.get('slotVolumes', slotVolumesId(serviceName, slot))
  }

  /** A global task never changes nodes, and has no record. */
  #nameOf(task: Task): string | undefined {
    return task.slot === 0 ? undefined : this.#world.disks.contents.namesOf(task)[0]
  }
}

function keyOf({ serviceName, slot }: Task, name: string): string {
  return `${serviceName}.${slot} ${name}`
}
