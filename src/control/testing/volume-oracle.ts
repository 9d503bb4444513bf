/**
 * Checks that slots stay with their data. The oracle learns where each slot last ran from a fake
 * swarm's commits, and checks every assignment without reading the control plane's records. It also
 * checks that no task starts on stale data after a drain, and that no copy destroys a write.
 */
import { assert } from '../../base/assert.ts'
import { copySchedule, isPinned, movesVolumes } from '../../store/specs/service-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { isUsable } from '../orchestrator/slots.ts'
import { moveNotice } from '../volumes/volume-notices.ts'
import type { FakeDisks } from './fake-disks.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** The oracle assumes that a node is ineligible only when it is lost, has `disk=hdd` or is full. */
export class VolumeOracle {
  readonly #swarm: FakeSwarm
  readonly #disks: FakeDisks
  /** Returns how many tasks of a service fit on one node. */
  readonly #capacityOf: (service: Service) => number
  /** Slot key → the node on which the slot last ran. */
  readonly #homes = new Map<string, string>()
  /** Slot key → when its home node was last seen unable to run it. */
  readonly #lastIneligibleMs = new Map<string, number>()
  /** Node ID → when it last stopped being lost or drained. A slot may have had no home then. */
  readonly #recoveredMs = new Map<string, number>()
  /** Slot key → its previous home, and when it left. */
  readonly #departures = new Map<string, { readonly nodeId: string; readonly atMs: number }>()
  /** Slot key → the task that last started in the slot. */
  readonly #writers = new Map<string, string>()
  /** The slots whose home has been down without being drained, so that they may use a copy. */
  readonly #stranded = new Set<string>()
  readonly #ineligible = new Set<string>()
  readonly #moved = new Set<string>()
  readonly #violations: string[] = []

  constructor(swarm: FakeSwarm, disks: FakeDisks, capacityOf: (service: Service) => number) {
    this.#disks = disks
    this.#swarm = swarm
    this.#capacityOf = capacityOf
    swarm.store.onCommit((commit) => {
      if (commit.type !== 'changes') return
      this.#trackIneligibleHomes()
      for (const { table, before, after } of commit.changes) {
        if (table === 'tasks' && after !== undefined) this.#onTask(before, after)
        if (table === 'nodes' && before !== undefined && !isUsable(before))
          this.#recoveredMs.set(before.id, swarm.clock.monotonicMs())
      }
    })
  }

  /**
   * Asserts that no slot moved unnecessarily, and that exactly the slots that moved have a notice.
   */
  assertNoViolations(): void {
    assert(this.#violations.length === 0, this.#violations.join('; '))
    assert(this.#disks.lostWriters().length === 0, 'a copy has destroyed writes')
    const { store } = this.#swarm
    for (const task of store.list('services').flatMap(({ id }) => this.#swarm.running(id))) {
      const hasMoved = this.#moved.has(slotKey(task))
      const hasNotice = moveNotice(store, task) !== undefined
      // Setting a volume aside causes a notice too.
      const isCopied = this.#disks.requests.length > 0
      assert(
        hasMoved === hasNotice || (isCopied && hasNotice),
        `${slotKey(task)}: moved ${hasMoved}, notice ${hasNotice}`,
      )
    }
  }

  #onTask(before: Task | undefined, task: Task): void {
    if (task.slot === 0 || task.spec.ContainerSpec.Mounts === undefined) return
    const key = slotKey(task)
    const home = this.#homes.get(key) ?? task.nodeId
    const isStart = task.status.state === 'running' && before?.status.state !== 'running'
    if (isStart && shouldRun(task)) this.#onStart(task, home)
    const wasAssigned = before !== undefined && !isUnassigned(before)
    const isScheduled = task.status.message === 'scheduler assigned task to node' && !wasAssigned
    if (isScheduled && home !== task.nodeId && !this.#mayMove(task) && !this.#hasMovedAlong(task)) {
      this.#violations.push(`${key}: moved from ${home} to ${task.nodeId} unnecessarily`)
    }
  }

  #onStart(task: Task, home: string): void {
    const key = slotKey(task)
    if (home !== task.nodeId && !this.#hasMovedAlong(task)) this.#moved.add(key)
    if (home !== task.nodeId)
      this.#departures.set(key, { nodeId: home, atMs: this.#swarm.clock.monotonicMs() })
    this.#checkData(task)
    this.#writers.set(key, task.id)
    this.#homes.set(key, task.nodeId)
  }

  #hasMovedAlong(task: Task): boolean {
    const labels = this.#swarm.store.get('services', task.serviceId)?.spec.Labels
    const writerId = this.#writers.get(slotKey(task))
    return movesVolumes(labels) && (!writerId || this.#disks.hasWritesOf(task, writerId))
  }

  #checkData(task: Task): void {
    const labels = this.#swarm.store.get('services', task.serviceId)?.spec.Labels
    if (!movesVolumes(labels) || this.#hasMovedAlong(task)) return
    if (copySchedule(labels) !== undefined && this.#stranded.has(slotKey(task))) return
    this.#violations.push(`${slotKey(task)}: started on stale data on ${task.nodeId}`)
  }

  #mayMove(task: Task): boolean {
    const { store, clock, latencyMs } = this.#swarm
    const service = store.get('services', task.serviceId)
    // The service was removed while the proposal was in flight, so there is nothing to check.
    if (service === undefined) return true
    if (isPinned(service.spec.Labels)) return false
    // The leader made its decision up to `latencyMs` before its proposal was applied.
    const key = slotKey(task)
    const departure = this.#departures.get(key)
    return [
      this.#lastIneligibleMs.get(key),
      this.#recoveredMs.get(this.#homes.get(key) ?? ''),
      departure?.nodeId === task.nodeId ? departure.atMs : undefined,
    ].some((atMs) => atMs !== undefined && atMs >= clock.monotonicMs() - latencyMs)
  }

  #trackIneligibleHomes(): void {
    const { store, clock } = this.#swarm
    for (const [key, nodeId] of this.#homes) {
      const service = store.get('services', key.split('/')[0] ?? '')
      const node = store.get('nodes', nodeId)
      if (service === undefined) continue
      const mayFailOver = (other: Node): boolean =>
        other.status.state === 'down' &&
        other.spec.Availability !== 'drain' &&
        this.#hasLatest(key, other)
      if (copySchedule(service.spec.Labels) && store.list('nodes').some(mayFailOver))
        this.#stranded.add(key)
      const wasIneligible = this.#ineligible.delete(key)
      if (node === undefined || !this.#canRun(node, service, key)) this.#ineligible.add(key)
      if (wasIneligible || this.#ineligible.has(key))
        this.#lastIneligibleMs.set(key, clock.monotonicMs())
    }
  }

  /** A move can leave the latest data on a node on which the slot has not run yet. */
  #hasLatest(key: string, node: Node): boolean {
    const writerId = this.#writers.get(key) ?? ''
    const volume = this.#disks.volumes.get(`${node.id}/data-${key.split('/')[1]}`)
    return volume?.writes.get(writerId) === this.#disks.writes.get(writerId)
  }

  #canRun(node: Node, service: Service, key: string): boolean {
    const others = this.#swarm.tasks(service.id).filter((task) => {
      return task.nodeId === node.id && shouldRun(task) && slotKey(task) !== key
    })
    const isEligible = isUsable(node) && node.spec.Labels?.['disk'] !== 'hdd'
    return isEligible && others.length < this.#capacityOf(service)
  }
}
