/**
 * Confirms that this node's replica describes the swarm as it is now. A replica alone cannot show
 * that: it may be behind, and it holds only what the nodes have been able to report.
 *
 * The node first catches up with a read that a quorum confirms. A manager then asks every ready
 * node to apply the same entries and to finish reporting, and applies those reports in turn.
 */
import * as z from 'zod'
import { delay, type Clock } from '../base/clock.ts'
import { deadline, rejectOnAbort } from '../base/deadline.ts'
import { SwarmError, errorText, isSwarmError } from '../base/errors.ts'
import { meshMethod } from '../base/mesh-method.ts'
import type { Unconfirmed } from '../cluster/interfaces.ts'
import type { SwarmMember } from '../cluster/member.ts'
import { truncateReportText } from '../store/report-limits.ts'
import type { Task } from '../store/tables/tasks.ts'
import { shownTasks } from '../store/specs/standby.ts'

/** Both sides send the index of the last log entry that they have applied. */
const CONFIRM_METHOD = meshMethod({
  name: 'node.confirm',
  callers: 'managers',
  request: () => z.object({ index: z.int().nonnegative() }),
  response: () => z.object({ index: z.int().nonnegative() }),
})

/** Time limit for the quorum's answer, and again for those of the nodes. */
const TIMEOUT_MS = 8_000

const POLL_MS = 50

interface Components {
  readonly member: Pick<SwarmMember, 'nodeId' | 'role' | 'store' | 'raft' | 'mesh' | 'checkReport'>
  readonly clock: Clock
  readonly ownTasks: () => readonly Task[]
  /** Resolves once the network has applied the replica, and has recorded what failed. */
  readonly settleNetwork: (signal: AbortSignal) => Promise<void>
}

export class Confirmations {
  readonly #components: Components
  readonly #timeoutMs: number

  constructor(components: Components, { timeoutMs = TIMEOUT_MS } = {}) {
    this.#components = components
    this.#timeoutMs = timeoutMs
    components.member.mesh.handle(CONFIRM_METHOD, ({ index }) => this.#answer(index))
  }

  /** A worker confirms only itself. */
  async collect(signal: AbortSignal): Promise<Unconfirmed> {
    const { nodeId, role, store, raft } = this.#components.member
    const options = { signal, timeoutMs: this.#timeoutMs }
    const stale = await reasonOfFailure(raft.read(() => {}, options))
    if (stale !== undefined) {
      return new Map([[nodeId, `it cannot catch up with a leader: ${stale}`]])
    }
    const others = role === 'manager' ? store.list('nodes') : []
    const ready = others.filter(({ status }) => status.state === 'ready').map(({ id }) => id)
    const asking = [...new Set([nodeId, ...ready])].map(async (id) => {
      const reason = await reasonOfFailure(this.#ask(id, signal))
      return reason === undefined ? [] : [[id, reason] as const]
    })
    return new Map((await Promise.all(asking)).flat())
  }

  async #ask(id: string, signal: AbortSignal): Promise<void> {
    const { nodeId, raft, mesh } = this.#components.member
    const request = { index: raft.appliedIndex }
    const options = { signal, timeoutMs: this.#timeoutMs }
    try {
      const { index } = await (id === nodeId
        ? this.#answer(request.index)
        : mesh.request(id, CONFIRM_METHOD, request, options))
      await raft.waitApplied(index, options)
    } catch (error) {
      // A node of an older release can show only that it is alive.
      if (!isSwarmError(error, 'UNIMPLEMENTED')) throw error
    }
  }

  /** Gives up after half the caller's time, so that the reason reaches it. @throws UNAVAILABLE */
  async #answer(index: number): Promise<{ readonly index: number }> {
    const { member, clock, settleNetwork } = this.#components
    using limit = deadline(clock, this.#timeoutMs / 2, 'confirmation')
    const { signal } = limit
    let obstacle = "it has not applied the swarm's latest changes"
    try {
      await member.raft.waitApplied(index, { signal })
      obstacle = 'it has not finished updating its network'
      await rejectOnAbort(signal, settleNetwork(signal))
      for (let next = this.#unreported(); next !== undefined; next = this.#unreported()) {
        obstacle = next
        await delay(clock, POLL_MS, signal)
      }
      return { index: member.raft.appliedIndex }
    } catch (error) {
      throw signal.aborted ? new SwarmError('UNAVAILABLE', obstacle) : error
    }
  }

  #unreported(): string | undefined {
    const { member, ownTasks } = this.#components
    const running = new Set(ownTasks().flatMap((task) => (isRunning(task) ? task.id : [])))
    const missing = shownTasks(member.store.find('tasks', 'nodeId', member.nodeId)).find(
      (task) => task.desiredState === 'running' && isRunning(task) && !running.has(task.id),
    )
    if (missing !== undefined) {
      return `it has not reported that task ${missing.id} of ${missing.serviceName} is not running`
    }
    return member.checkReport() ? undefined : 'it has not reported a change in its condition'
  }
}

function isRunning({ status }: Task): boolean {
  return status.state === 'running'
}

async function reasonOfFailure(work: Promise<void>): Promise<string | undefined> {
  try {
    await work
    return undefined
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return truncateReportText(errorText(error))
  }
}
