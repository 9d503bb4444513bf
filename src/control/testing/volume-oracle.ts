/**
 * Checks that slots stay with their data. The oracle learns where each slot last ran from a fake
 * swarm's commits, and checks every assignment without reading the control plane's records.
 */
import { assert } from '../../base/assert.ts'
import { isPinned } from '../../store/specs/service-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { isUsable } from '../orchestrator/slots.ts'
import { moveNotice } from '../volumes/volume-notices.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** The oracle assumes that a node is ineligible only when it is lost, has `disk=hdd` or is full. */
export class VolumeOracle {
  readonly #swarm: FakeSwarm
  /** Returns how many tasks of a service fit on one node. */
  readonly #capacityOf: (service: Service) => number
  /** Slot key → the node on which the slot last ran. */
  readonly #homes = new Map<string, string>()
  /** Slot key → when its home node was last seen unable to run it. */
  readonly #lastIneligibleMs = new Map<string, number>()
  readonly #ineligible = new Set<string>()
  readonly #moved = new Set<string>()
  readonly #violations: string[] = []

  constructor(swarm: FakeSwarm, capacityOf: (service: Service) => number) {
    this.#swarm = swarm
    this.#capacityOf = capacityOf
    swarm.store.onCommit((commit) => {
      if (commit.type !== 'changes') return
      this.#trackIneligibleHomes()
      for (const { table, before, after } of commit.changes) {
        if (table === 'tasks' && after !== undefined) this.#onTask(before, after)
      }
    })
  }

  /**
   * Asserts that no slot moved unnecessarily, and that exactly the slots that moved have a notice.
   */
  assertNoViolations(): void {
    assert(this.#violations.length === 0, this.#violations.join('; '))
    const { store } = this.#swarm
    for (const task of store.list('services').flatMap(({ id }) => this.#swarm.running(id))) {
      const hasMoved = this.#moved.has(slotKey(task))
      const hasNotice = moveNotice(store, task) !== undefined
      assert(hasMoved === hasNotice, `${slotKey(task)}: moved ${hasMoved}, notice ${hasNotice}`)
    }
  }

  #onTask(before: Task | undefined, task: Task): void {
    if (task.slot === 0 || task.spec.ContainerSpec.Mounts === undefined) return
    const key = slotKey(task)
    const home = this.#homes.get(key) ?? task.nodeId
    if (task.status.state === 'running' && before?.status.state !== 'running' && shouldRun(task)) {
      if (home !== task.nodeId) this.#moved.add(key)
      this.#homes.set(key, task.nodeId)
    }
    const wasAssigned = before !== undefined && !isUnassigned(before)
    const isScheduled = task.status.message === 'scheduler assigned task to node' && !wasAssigned
    if (isScheduled && home !== task.nodeId && !this.#mayMove(task)) {
      this.#violations.push(`${key}: moved from ${home} to ${task.nodeId} unnecessarily`)
    }
  }

  #mayMove(task: Task): boolean {
    const { store, clock, latencyMs } = this.#swarm
    const service = store.get('services', task.serviceId)
    // The service was removed while the proposal was in flight, so there is nothing to check.
    if (service === undefined) return true
    if (isPinned(service.spec.Labels)) return false
    // The leader made its decision up to `latencyMs` before its proposal was applied.
    return (
      (this.#lastIneligibleMs.get(slotKey(task)) ?? -Infinity) >= clock.monotonicMs() - latencyMs
    )
  }

  #trackIneligibleHomes(): void {
    const { store, clock } = this.#swarm
    for (const [key, nodeId] of this.#homes) {
      const service = store.get('services', key.split('/')[0] ?? '')
      const node = store.get('nodes', nodeId)
      if (service === undefined) continue
      const wasIneligible = this.#ineligible.delete(key)
      if (node === undefined || !this.#canRun(node, service, key)) this.#ineligible.add(key)
      if (wasIneligible || this.#ineligible.has(key))
        this.#lastIneligibleMs.set(key, clock.monotonicMs())
    }
  }

  #canRun(node: Node, service: Service, key: string): boolean {
    const others = this.#swarm.tasks(service.id).filter((task) => {
      return task.nodeId === node.id && shouldRun(task) && slotKey(task) !== key
    })
    const isEligible = isUsable(node) && node.spec.Labels?.['disk'] !== 'hdd'
    return isEligible && others.length < this.#capacityOf(service)
  }
}
