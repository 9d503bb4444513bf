/**
 * Checks that slots stay with their data. It learns from the commits of a fake swarm where each
 * slot ran last, and judges every assignment without reading the control plane's records.
 */
import { assert } from '../../base/assert.ts'
import { isPinned } from '../../store/specs/service-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnassigned } from '../plan.ts'
import { isUsable, shouldRun } from '../orchestrator/slots.ts'
import { moveNotice } from '../volumes/volume-notices.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** For histories in which a node is unfit only when it is lost, has `disk=hdd` or is full. */
export class VolumeOracle {
  readonly #swarm: FakeSwarm
  /** How many tasks of a service fit on one node. */
  readonly #capacityOf: (service: Service) => number
  /** By slot: the node on which it ran last. */
  readonly #homes = new Map<string, string>()
  /** By slot: when its home was last seen unable to run it. */
  readonly #unableMs = new Map<string, number>()
  readonly #unable = new Set<string>()
  readonly #moved = new Set<string>()
  readonly #faults: string[] = []

  constructor(swarm: FakeSwarm, capacityOf: (service: Service) => number) {
    this.#swarm = swarm
    this.#capacityOf = capacityOf
    swarm.store.onCommit((commit) => {
      if (commit.type !== 'changes') return
      this.#noteUnableHomes()
      for (const { table, before, after } of commit.changes) {
        if (table === 'tasks' && after !== undefined) this.#onTask(before, after)
      }
    })
  }

  /** No slot has moved without need, and exactly those that moved have a notice. */
  assertKept(): void {
    assert(this.#faults.length === 0, this.#faults.join('; '))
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
      this.#faults.push(`${key}: left ${home} for ${task.nodeId} without need`)
    }
  }

  #mayMove(task: Task): boolean {
    const { store, clock, latencyMs } = this.#swarm
    const service = store.get('services', task.serviceId)
    // The service was removed while the proposal was on its way, so there is nothing to judge by.
    if (service === undefined) return true
    if (isPinned(service.spec.Labels)) return false
    // The leader decided before its proposal arrived.
    return (this.#unableMs.get(slotKey(task)) ?? -Infinity) >= clock.monotonicMs() - latencyMs
  }

  #noteUnableHomes(): void {
    const { store, clock } = this.#swarm
    for (const [key, nodeId] of this.#homes) {
      const service = store.get('services', key.split('/')[0] ?? '')
      const node = store.get('nodes', nodeId)
      if (service === undefined || node === undefined) continue
      const wasUnable = this.#unable.delete(key)
      if (!this.#canRun(node, service, key)) this.#unable.add(key)
      if (wasUnable || this.#unable.has(key)) this.#unableMs.set(key, clock.monotonicMs())
    }
  }

  #canRun(node: Node, service: Service, key: string): boolean {
    const others = this.#swarm.tasks(service.id).filter((task) => {
      return task.nodeId === node.id && shouldRun(task) && slotKey(task) !== key
    })
    const isFit = isUsable(node) && node.spec.Labels?.['disk'] !== 'hdd'
    return isFit && others.length < this.#capacityOf(service)
  }
}
