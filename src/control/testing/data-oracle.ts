/**
 * Checks the invariants of volumes against the contents of a fake swarm's disks. It judges a start
 * by the writes that the volume holds, and never by the versions on which the swarm relies.
 */
import { assert } from '../../base/assert.ts'
import { isPinned, movesVolumes } from '../../store/specs/service-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUsable } from '../orchestrator/slots.ts'
import { shouldRun } from '../task-state.ts'
import { claimsOf } from '../volumes/claims.ts'
import { divergedVolumes, splitPartners } from '../volumes/data-conflicts.ts'
import { hasOneSlot, plainVolumeNames } from '../volumes/partners.ts'
import { dataNotice } from '../volumes/volume-notices.ts'
import type { FakeDisks } from './fake-disks.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** How long the leader may take to report a start that lacks data. */
const NOTICE_MS = 1_000

/** A task that is stopped sooner may fall to a decision that the leader made before it started. */
const IN_FLIGHT_MS = 80

export class DataOracle {
  /** Set once a disk has been replaced, after which writes may be on no node. */
  hasLostDisk = false
  /** Counts the starts on empty or older data, so that a test can tell whether it has seen any. */
  lossyStarts = 0
  /** Counts the volumes whose services have ended up on different nodes. */
  splits = 0
  readonly #swarm: FakeSwarm
  readonly #disks: FakeDisks
  /** `service.slot volume` → the task that last ran there. */
  readonly #writers = new Map<string, Task>()
  /** The tasks that have only just begun to run → since when. */
  readonly #newWriters = new Map<string, number>()
  /** The tasks that have started without their slot's last writes → when they began to run. */
  readonly #unreported = new Map<string, number | undefined>()
  /** All tasks that have run, in order. */
  readonly #history: Task[] = []
  readonly #violations: string[] = []
  #hasHadOutage = false

  constructor(swarm: FakeSwarm, disks: FakeDisks) {
    this.#swarm = swarm
    this.#disks = disks
    swarm.store.onCommit((commit) => {
      for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
        if (table === 'nodes') this.#hasHadOutage ||= (after?.status.state ?? 'down') === 'down'
        if (table !== 'tasks' || !after || before?.status.state === after.status.state) continue
        if (after.status.state === 'starting') this.#onStart(after)
        else if (after.status.state === 'running') this.#onRunning(after)
      }
    })
    swarm.afterEachStep.push(() => this.#check())
  }

  /** Call before notices are dismissed. The losses that they have reported are then settled. */
  onNoticesCleared(): void {
    for (const [key, writer] of this.#writers)
      if (this.#isReported(writer)) this.#writers.delete(key)
    this.#unreported.clear()
  }

  /** Call when an operator has chosen data. The earlier writes to those names no longer count. */
  onChoice(): void {
    const claims = this.#swarm.store.list('slotVolumes').flatMap(claimsOf)
    const endings = claims.flatMap(({ name, choice }) => (choice === undefined ? [] : ` ${name}`))
    for (const key of this.#writers.keys())
      if (endings.some((ending) => key.endsWith(ending))) this.#writers.delete(key)
    this.#unreported.clear()
  }

  /** Asserts that no write was destroyed, and that partners are together or are reported. */
  assertSettled(): void {
    const { store } = this.#swarm
    assert(this.hasLostDisk || this.#disks.lostWriters().length === 0, 'writes were destroyed')
    const services = store.list('services').filter(({ spec }) => hasOneSlot(spec))
    for (const name of new Set(services.flatMap(({ spec }) => plainVolumeNames(spec)))) {
      const mounts = ({ spec }: Service): boolean => plainVolumeNames(spec).includes(name)
      const tasks = services.filter(mounts).flatMap(({ id }) => this.#swarm.running(id))
      if (new Set(tasks.map(({ nodeId }) => nodeId)).size < 2) continue
      const records = tasks.flatMap((task) => this.#recordOf(task) ?? [])
      const isKnown = records.some((r) => r.separate ?? splitPartners(store, r).length > 0)
      assert(isKnown, `the services that mount ${name} are split, and nothing says so`)
      this.splits += 1
    }
  }

  #onStart(task: Task): void {
    const { store } = this.#swarm
    const labels = store.get('services', task.serviceId)?.spec.Labels
    for (const name of this.#disks.contents.namesOf(task)) {
      const writer = this.#writers.get(keyOf(task, name))
      const volume = this.#disks.volumes.get(`${task.nodeId}/${name}`)
      const count = writer && this.#disks.writes.get(writer.id)
      if (writer === undefined || volume?.writes.get(writer.id) === count) continue
      if (this.#continuesPartner(task, writer, volume?.writes)) continue
      this.lossyStarts += 1
      this.#unreported.set(task.id, undefined)
      // The slot may have followed a partner before it had its present labels.
      if (this.#isReported(task)) continue
      if (isPinned(labels) || (movesVolumes(labels) && !this.#isFailover(volume?.writes)))
        this.#violations.push(`${keyOf(task, name)} has started on ${task.nodeId} without its data`)
    }
  }

  #isFailover(writes: Map<string, number> | undefined): boolean {
    return (this.#hasHadOutage || this.hasLostDisk) && this.#disks.received.has(writes)
  }

  /** Whether another service has run on the volume since `writer`. That start was judged too. */
  #continuesPartner(
    task: Task,
    writer: Task,
    writes: ReadonlyMap<string, number> | undefined,
  ): boolean {
    const later = this.#history.slice(this.#history.findIndex(({ id }) => id === writer.id) + 1)
    return later.some(({ id, serviceName }) => {
      return (
        serviceName !== task.serviceName &&
        writes?.has(id) === true &&
        writes.get(id) === this.#disks.writes.get(id)
      )
    })
  }

  #onRunning(task: Task): void {
    if (!shouldRun(task)) return
    if (this.#unreported.has(task.id))
      this.#unreported.set(task.id, this.#swarm.clock.monotonicMs())
    this.#history.push(task)
    this.#newWriters.set(task.id, this.#swarm.clock.monotonicMs())
  }

  #promoteWriters(): void {
    const { store, clock } = this.#swarm
    for (const [id, sinceMs] of this.#newWriters) {
      const task = store.get('tasks', id)
      if (task === undefined || !shouldRun(task)) this.#newWriters.delete(id)
      else if (clock.monotonicMs() - sinceMs >= IN_FLIGHT_MS) {
        this.#newWriters.delete(id)
        for (const name of this.#disks.contents.namesOf(task))
          this.#writers.set(keyOf(task, name), task)
      }
    }
  }

  #check(): void {
    const { store, clock } = this.#swarm
    this.#promoteWriters()
    assert(this.#violations.length === 0, this.#violations.join('; '))
    assert(
      this.#disks.overwrites.length === 0,
      `a copy has overwritten ${this.#disks.overwrites[0]}`,
    )
    for (const [id, sinceMs = Infinity] of this.#unreported) {
      const task = store.get('tasks', id)
      const node = store.get('nodes', task?.nodeId ?? '')
      const isCurrent = task && shouldRun(task) && node && isUsable(node)
      if (!isCurrent || this.#isReported(task)) this.#unreported.delete(id)
      else {
        const message = `${task.serviceName}.${task.slot} lacks data, and nothing says so`
        assert(clock.monotonicMs() - sinceMs < NOTICE_MS, message)
      }
    }
    const uses = store
      .list('tasks')
      .filter((task) => this.#swarm.isRunning(task))
      .flatMap((task) =>
        this.#disks.contents.namesOf(task).map((n) => `${keyOf(task, n)} on ${task.nodeId}`),
      )
    const twice = uses.find((use, position) => uses.indexOf(use) !== position)
    assert(twice === undefined, `two tasks use ${twice}`)
  }

  #isReported(task: Task): boolean {
    const { store } = this.#swarm
    const record = this.#recordOf(task)
    if (record === undefined) return false
    const notice = dataNotice(store, record, record.current.nodeId)
    return notice !== undefined || divergedVolumes(store, record).length > 0
  }

  #recordOf({ serviceName, slot }: Task) {
    return this.#swarm.store.get('slotVolumes', slotVolumesId(serviceName, slot))
  }
}

function keyOf({ serviceName, slot }: Task, name: string): string {
  return `${serviceName}.${slot} ${name}`
}
