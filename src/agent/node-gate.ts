/**
 * Keeps a task from running while an operator holds it, or while it is the other node's turn in its
 * pair. The code for pairs is loaded when this node first belongs to one.
 */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { preconditionError, SwarmError } from '../base/errors.ts'
import { Lazy } from '../base/lazy.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { pairsOf } from '../store/specs/standby.ts'
import { isTerminal, slotKey, type PairReport, type Task } from '../store/tables/tasks.ts'
import type { Change, Commit } from '../store/view.ts'
import type { Restraint, TaskGate } from './runner-components.ts'
import { HEARTBEAT_METHOD } from './standby/heartbeat-method.ts'
import type { LocalControls, PairState, PartnerSupport } from './standby/interfaces.ts'
import type { NodePairs, PairComponents } from './standby/node-pairs.ts'
import type { TaskRunner } from './task-runner.ts'
import { delay } from '../base/clock.ts'

const PAIRS_FILE = 'standbys.json'
const SUCCESSOR_POLL_MS = 10

const HELD: Restraint = {
  status: { message: 'held', err: 'held by an operator; run "skein task release" on its node' },
  stopReason: 'held by an operator',
}
const UNPAIRED: Restraint = { status: { message: 'standing by' } }

type Components = PairComponents & { readonly partners?: PartnerSupport | undefined }

export class NodeGate implements TaskGate, LocalControls {
  readonly #components: Components
  readonly #nodeId: string
  readonly #path: string
  readonly #loading = new Lazy(() => this.#load())
  #pairs: NodePairs | undefined
  #unwatch: (() => void) | undefined

  constructor(
    components: Components,
    options: { readonly nodeId: string; readonly dataDirectory: string },
  ) {
    this.#components = components
    this.#nodeId = options.nodeId
    this.#path = join(options.dataDirectory, PAIRS_FILE)
  }

  /** Call it before any task starts. */
  async open(): Promise<void> {
    const { store, partners } = this.#components
    partners?.mesh.handle(HEARTBEAT_METHOD, (messages, from) => {
      return this.#pairs?.onHeartbeat(from, messages) ?? []
    })
    this.#unwatch = store.onCommit((commit) => this.#onCommit(commit))
    if (existsSync(this.#path) || pairsOf(store, this.#nodeId).length > 0) await this.#loading.get()
  }

  async close(): Promise<void> {
    this.#unwatch?.()
    await this.#loading.peek()
    await this.#pairs?.close()
  }

  /** Call it after `close`, when the node leaves its swarm. */
  async forget(): Promise<void> {
    await rm(this.#path, { force: true })
  }

  async yieldToStandbys(): Promise<void> {
    await this.#pairs?.yieldToStandbys()
  }

  onTasksChanged(): void {
    this.#pairs?.wake()
  }

  restraintOn({ task, isHeld, predecessorStatus }: TaskRecord): Restraint | undefined {
    if (isHeld === true) return HELD
    const side = this.#pairs?.sideOf(task)
    if (side !== undefined) return side.restraint
    if (predecessorStatus?.pair === undefined) return task.standby && UNPAIRED
    // The pair is gone, and the leader has not seen this successor, so it cannot have stopped it.
    const isWanted = ({ nodeId, standby, desiredState }: Task): boolean =>
      nodeId === task.nodeId && standby === undefined && !isTerminal(desiredState)
    const stored = this.#components.store.find('tasks', 'slot', slotKey(task))
    return stored.some(isWanted) ? undefined : UNPAIRED
  }

  reportOf(task: Task): PairReport | undefined {
    return this.#pairs?.sideOf(task)?.report
  }

  pairs(): readonly PairState[] {
    return this.#pairs?.list() ?? []
  }

  heldTasks(): readonly Task[] {
    return this.#components
      .runners()
      .filter(({ record, status }) => record.isHeld === true && !isTerminal(status.state))
      .map(({ task, status }) => ({ ...task, status }))
  }

  async hold(taskId: string, signal: AbortSignal): Promise<void> {
    const runner = this.#liveRunner(taskId)
    await runner.setHeld(true)
    if (runner.gatePosition !== 'recalled') return
    await runner.untilReleased(signal)
    // Until the successor exists, there would be no task to release.
    while (runner.isEnding) await delay(this.#components.clock, SUCCESSOR_POLL_MS, signal)
  }

  async release(taskId: string): Promise<void> {
    const runner = this.#liveRunner(taskId)
    if (runner.record.isHeld !== true) throw preconditionError(`task ${taskId} is not held`)
    await runner.setHeld(false)
  }

  readonly takeOver: LocalControls['takeOver'] = async (taskId, options) => {
    const { task } = this.#liveRunner(taskId)
    const side = this.#pairs?.sideOf(task)
    if (side === undefined) {
      throw preconditionError(`task ${task.serviceName}.${task.slot} is not a standby`)
    }
    await side.takeOver(options)
  }

  #liveRunner(taskId: string): TaskRunner {
    const runner = this.#components.runners().find(({ id }) => id === taskId)
    if (runner === undefined) throw new SwarmError('NOT_FOUND', `task ${taskId}: not on this node`)
    if (isTerminal(runner.status.state)) throw preconditionError(`task ${taskId} has ended`)
    return runner
  }

  #onCommit(commit: Commit): void {
    const { store, log } = this.#components
    const isRelevant = commit.type === 'restored' || commit.changes.some(changesStandby)
    if (this.#pairs !== undefined) this.#pairs.onCommit(isRelevant)
    else if (isRelevant && pairsOf(store, this.#nodeId).length > 0) {
      this.#loading.get().catch((error: unknown) => {
        log.error({ err: error }, 'cannot prepare this node for standbys')
      })
    }
  }

  async #load(): Promise<void> {
    const { partners } = this.#components
    if (partners === undefined) return
    const { NodePairs } = await import('./standby/node-pairs.ts')
    const links = { mesh: partners.mesh, ...(await partners.load()) }
    const options = { nodeId: this.#nodeId, path: this.#path }
    this.#pairs = await NodePairs.open({ ...this.#components, ...links }, options)
    await this.#pairs.start()
  }
}

function changesStandby(change: Change): boolean {
  return change.table === 'tasks' && (change.before?.standby ?? change.after?.standby) !== undefined
}
