/**
 * The volumes of a fake swarm's nodes, and the leader's volume loop working on them. A running task
 * writes to its volumes at every step, and copies follow the rules of the real ones.
 */
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { LazyVolumeLoop } from '../lazy-volume-loop.ts'
import type { Planner } from '../planner.ts'
import { tasksMounting } from '../volumes/shared-volumes.ts'
import { persistentMounts, volumeNames } from '../volumes/task-volumes.ts'
import type {
  TransferRequest,
  TransferResult,
  VolumeTransfers,
} from '../volumes/transfers/ports.ts'
import { FakeNodeChecks } from './fake-node-checks.ts'
import type { FakeSwarm } from './fake-swarm.ts'

// Loaded in advance, so that the loop starts at the same virtual time in every run.
await import('../volumes/transfers/volume-loop.ts')

interface Volume {
  /** Task ID → the number of its writes that the volume holds. */
  readonly writes: Map<string, number>
  /** Set for an unchanged copy: the node that it came from, or that its data was moved to. */
  copyOf?: string
}

export class FakeDisks implements VolumeTransfers {
  /** By `node/name`. */
  readonly volumes = new Map<string, Volume>()
  /** Task ID → the number of writes that it has made. */
  readonly writes = new Map<string, number>()
  readonly requests: TransferRequest[] = []
  readonly checks = new FakeNodeChecks()
  durationMs = 50
  /** While set, every copy fails with this message. */
  failure: string | undefined
  runningCopies = 0
  readonly #swarm: FakeSwarm
  #leader: { readonly planner: Planner; readonly loop: LazyVolumeLoop } | undefined
  readonly #stopping: Promise<void>[] = []

  constructor(swarm: FakeSwarm) {
    this.#swarm = swarm
  }

  /** Until this is called, nothing is written or copied, and a step costs nothing. */
  start(): void {
    const swarm = this.#swarm
    swarm.afterEachStep.push(() => {
      this.#followLeader()
      for (const task of swarm.store.list('tasks')) {
        if (task.status.state === 'running') this.#write(task)
      }
    })
  }

  /** Call after the control plane has stopped. */
  async stop(): Promise<void> {
    this.#followLeader()
    await Promise.all(this.#stopping)
  }

  /** Whether the volumes that `task` mounts hold everything that another task has written. */
  hasWritesOf(task: Task, writerId: string): boolean {
    return this.#pathsOf(task).every((path) => {
      return this.volumes.get(path)?.writes.get(writerId) === this.writes.get(writerId)
    })
  }

  /** Returns the tasks whose last write is on no node. */
  lostWriters(): string[] {
    const volumes = [...this.volumes.values()]
    return [...this.writes]
      .filter(([id, count]) => !volumes.some(({ writes }) => writes.get(id) === count))
      .map(([id]) => id)
  }

  async copy(
    request: TransferRequest,
    { signal }: { signal: AbortSignal },
  ): Promise<TransferResult> {
    const { fromNodeId: from, toNodeId: to, volumes: names } = request
    this.requests.push(request)
    this.#assertPossible(request)
    const snapshots = names.map((name) => {
      const source = this.volumes.get(`${from}/${name}`)
      if (source === undefined) throw new SwarmError('NOT_FOUND', `no such volume: ${name}`)
      return { name, source, writes: new Map(source.writes) }
    })
    this.runningCopies += 1
    await delay(this.#swarm.clock, this.durationMs, signal).finally(() => (this.runningCopies -= 1))
    this.#assertPossible(request)
    const keptAs = snapshots.flatMap(({ name, source, writes }) => {
      const old = this.volumes.get(`${to}/${name}`)
      this.volumes.set(`${to}/${name}`, { writes, copyOf: from })
      if (request.markSource) source.copyOf = to
      if (old === undefined || old.copyOf !== undefined) return []
      const kept = `${name}-kept-${this.requests.length}`
      this.volumes.set(`${to}/${kept}`, old)
      return kept
    })
    return { ageMs: this.durationMs, sentBytes: 0, keptAs }
  }

  async inspect(
    nodeId: string,
    names: readonly string[],
    { sourceNodeIds }: Parameters<VolumeTransfers['inspect']>[2],
  ): ReturnType<VolumeTransfers['inspect']> {
    await Promise.resolve()
    this.#assertReachable(nodeId)
    return names.map((name) => {
      const volume = this.volumes.get(`${nodeId}/${name}`)
      if (volume === undefined) return 'missing'
      const { copyOf } = volume
      return copyOf !== undefined && sourceNodeIds?.includes(copyOf) !== false ? 'copy' : 'other'
    })
  }

  /** Whether the source is stopped is left to the leader, so that its mistakes lose writes. */
  #assertPossible({ fromNodeId, toNodeId, volumes, existing }: TransferRequest): void {
    for (const nodeId of [fromNodeId, toNodeId]) this.#assertReachable(nodeId)
    if (this.failure !== undefined) throw new SwarmError('STORAGE_FULL', this.failure)
    const users = tasksMounting(this.#swarm.store, toNodeId, volumes)
    if (users.some(({ status }) => !isTerminal(status.state)))
      throw new SwarmError('FAILED_PRECONDITION', 'the volume is in use')
    const hasData = volumes.some((name) => {
      const volume = this.volumes.get(`${toNodeId}/${name}`)
      return volume !== undefined && volume.copyOf === undefined
    })
    if (hasData && existing === 'refuse')
      throw new SwarmError('ALREADY_EXISTS', 'the volume exists')
  }

  #assertReachable(nodeId: string): void {
    if (this.#swarm.unreachable.has(nodeId)) throw new SwarmError('UNAVAILABLE', 'no link')
  }

  #write(task: Task): void {
    for (const path of this.#pathsOf(task)) {
      const { writes = new Map<string, number>() } = this.volumes.get(path) ?? {}
      writes.set(task.id, (writes.get(task.id) ?? 0) + 1)
      this.volumes.set(path, { writes })
      this.writes.set(task.id, writes.get(task.id) ?? 0)
    }
  }

  #pathsOf(task: Task): string[] {
    if (task.spec.ContainerSpec.Mounts === undefined) return []
    const names = volumeNames(this.#swarm.store, task, persistentMounts(task.spec))
    return names.map((name) => `${task.nodeId}/${name}`)
  }

  /** A deposed leader's loop runs for up to one more step, as it might in a real swarm. */
  #followLeader(): void {
    const { store, clock, control } = this.#swarm
    const { planner } = control
    if (planner === this.#leader?.planner) return
    if (this.#leader !== undefined) this.#stopping.push(this.#leader.loop.stop())
    this.#leader = undefined
    if (planner === undefined) return
    const loop = new LazyVolumeLoop({
      store,
      clock,
      proposer: this.#swarm,
      log: silentLogger,
      transfers: () => this,
      emptyPlan: () => control.planner?.emptyPlan(),
    })
    this.#leader = { planner, loop }
    loop.start()
  }
}
