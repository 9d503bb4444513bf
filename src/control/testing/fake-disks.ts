/**
 * The volumes of a fake swarm's nodes, and the leader's volume loop working on them. A running task
 * writes to its volumes at every step, and copies follow the rules of the real ones.
 */
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import type { LoopRunner } from '../../store/loops/loop-runner.ts'
import { includes } from '../../store/specs/volume-version.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { transferLoop } from '../transfers/transfer-loop.ts'
import type { Planner } from '../planner/planner.ts'
import { tasksMounting } from '../model/shared-volumes.ts'
import type { TransferRequest, TransferResult, VolumeTransfers } from '../transfers/interfaces.ts'
import { FakeNodeChecks } from './fake-node-checks.ts'
import type { FakeSwarm } from './fake-swarm.ts'
import { FakeVolumes, type FakeVolume } from './fake-volumes.ts'

// Loaded in advance, so that the loop starts at the same virtual time in every run.
await import('../transfers/volume-loop.ts')

export class FakeDisks implements VolumeTransfers {
  readonly contents: FakeVolumes
  readonly requests: TransferRequest[] = []
  readonly checks = new FakeNodeChecks()
  durationMs = 50
  /** While set, every copy fails with this message. */
  failure: string | undefined
  runningCopies = 0
  /** The contents that are, or have been, a copy. */
  readonly received = new Set<FakeVolume['writes'] | undefined>()
  /** Describes each copy that has replaced a write. */
  readonly overwrites: string[] = []
  readonly #swarm: FakeSwarm
  #leader: { readonly planner: Planner; readonly loops: LoopRunner } | undefined
  readonly #stopping: Promise<void>[] = []

  constructor(swarm: FakeSwarm) {
    this.#swarm = swarm
    this.contents = new FakeVolumes(swarm)
  }

  /** By `node/name`. */
  get volumes(): Map<string, FakeVolume> {
    return this.contents.all
  }

  /** Task ID → the number of writes that it has made. */
  get writes(): ReadonlyMap<string, number> {
    return this.contents.writes
  }

  /** Until this is called, nothing is written or copied, and a step costs nothing. */
  start(): void {
    const swarm = this.#swarm
    swarm.admit = (task) => this.contents.admit(task)
    swarm.afterEachStep.push(() => {
      this.#followLeader()
      this.contents.report()
      for (const task of swarm.store.list('tasks')) {
        if (swarm.isRunning(task)) this.contents.write(task)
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
    return this.contents.namesOf(task).every((name) => {
      const path = `${task.nodeId}/${name}`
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
    const snapshots = names.map((name) => this.#snapshot(from, name))
    this.runningCopies += 1
    await delay(this.#swarm.clock, this.durationMs, signal).finally(() => (this.runningCopies -= 1))
    this.#assertPossible(request)
    const keptAs = snapshots.flatMap(({ name, source, copy }) => {
      const path = `${to}/${name}`
      const old = this.volumes.get(path)
      const kept = old && !isReplaceable(old, copy) ? this.contents.setAside(path) : []
      const isLost = ([id, count]: [string, number]): boolean => (copy.writes.get(id) ?? 0) < count
      if (kept.length === 0 && old?.writes.entries().some(isLost)) this.overwrites.push(path)
      this.volumes.set(path, copy)
      this.received.add(copy.writes)
      if (request.markSource && source.report?.version === copy.report?.version) {
        source.copyOf = to
        this.received.add(source.writes)
        source.report = copy.report && { ...copy.report, state: 'leftover', otherNodeId: to }
      }
      return kept
    })
    return { ageMs: this.durationMs, sentBytes: 0, pausedMs: 0, keptAs }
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
      const [source, old] = [fromNodeId, toNodeId].map((id) => this.volumes.get(`${id}/${name}`))
      return source !== undefined && old !== undefined && !isReplaceable(old, source)
    })
    if (hasData && existing === 'refuse')
      throw new SwarmError('ALREADY_EXISTS', 'the volume exists')
  }

  #assertReachable(nodeId: string): void {
    if (this.#swarm.unreachable.has(nodeId)) throw new SwarmError('UNAVAILABLE', 'no link')
  }

  #snapshot(nodeId: string, name: string): { name: string; source: FakeVolume; copy: FakeVolume } {
    const source = this.volumes.get(`${nodeId}/${name}`)
    if (source === undefined) throw new SwarmError('NOT_FOUND', `no such volume: ${name}`)
    const { version, takenMs = this.#swarm.clock.wallMs() } =
      this.contents.identify(`${nodeId}/${name}`) ?? {}
    const report = version && ({ version, state: 'copy', otherNodeId: nodeId, takenMs } as const)
    source.isSealed = version !== undefined
    return { name, source, copy: { writes: new Map(source.writes), copyOf: nodeId, report } }
  }

  /** A deposed leader's loop runs for up to one more step, as it might in a real swarm. */
  #followLeader(): void {
    const { store, clock, control } = this.#swarm
    const { planner } = control
    if (planner === this.#leader?.planner) return
    if (this.#leader !== undefined) this.#stopping.push(this.#leader.loops[Symbol.asyncDispose]())
    this.#leader = undefined
    if (planner === undefined) return
    const loop = transferLoop({
      store,
      clock,
      proposer: this.#swarm,
      log: silentLogger,
      transfers: this,
      emptyPlan: () => control.planner?.emptyPlan(),
    })
    this.#leader = { planner, loops: testLoops({ store, clock }) }
    this.#leader.loops.add(loop)
  }
}

function isReplaceable(old: FakeVolume, { report }: FakeVolume): boolean {
  if (old.copyOf === undefined) return false
  return old.report === undefined || (!!report && includes(report.version, old.report.version))
}
