/**
 * Invariants for a server that is being staged, which means that it catches up as a learner before
 * it is promoted to voter. It may be promoted only once, only when it has the entries that the
 * leader had an election timeout earlier, and not after it has been removed. The checks only
 * observe the leader's log and configuration and the server's disk.
 */
import type { Index } from '../../../core/log/entry.ts'
import type { Configuration } from '../../../runtime/interfaces.ts'
import type { Raft } from '../../../runtime/raft.ts'
import type { CommandResult } from '../environment/register-machine.ts'
import type { SimNode } from '../environment/sim-node.ts'
import type { Verdict } from './verdict.ts'

/**
 * Election timeouts allowed for a catch-up round, including its final response, whichever node's
 * clock measures it.
 */
const ROUND_TIMEOUTS = 2

interface StagingCheckerComponents {
  readonly raft: Raft<CommandResult>
  readonly server: SimNode
  readonly verdict: Verdict
  readonly nowMs: () => number
  readonly timeoutMs: number
}

/** Watches one leader while it stages one server. */
export class StagingChecker {
  readonly #components: StagingCheckerComponents
  readonly #unsubscribe: () => void
  /** The leader's last index over time. */
  readonly #samples: { readonly atMs: number; readonly lastIndex: Index }[] = []
  #wasMember: boolean
  #isVoter = false
  /** Whether the server was removed while it was being staged. */
  #removed = false

  constructor(components: StagingCheckerComponents) {
    this.#components = components
    this.#wasMember = this.#suffrageIn(components.raft.configuration) !== undefined
    this.#unsubscribe = components.raft.onConfiguration((configuration) =>
      this.#onConfiguration(configuration),
    )
    this.sample()
  }

  /** Records the leader's last index. Must be called on every tick. */
  sample(): void {
    const { raft, nowMs } = this.#components
    if (raft.role === 'leader') this.#samples.push({ atMs: nowMs(), lastIndex: raft.lastIndex })
  }

  /**
   * Runs the final checks once all of this leader's attempts to stage the server have ended.
   * `promotions` is the number of attempts that succeeded.
   */
  end(promotions: number): void {
    this.#unsubscribe()
    const { server } = this.#components
    if (promotions > 1) this.#fail(`${server.id} was promoted ${promotions} times`)
    if (promotions > 0 && !this.#isVoter) this.#fail(`${server.id} was promoted but is not a voter`)
  }

  #onConfiguration(configuration: Configuration): void {
    const suffrage = this.#suffrageIn(configuration)
    if (suffrage === undefined) {
      this.#removed ||= this.#wasMember
      return
    }
    this.#wasMember = true
    if (suffrage !== 'voter' || this.#isVoter) return
    this.#isVoter = true
    const { server } = this.#components
    if (this.#removed) this.#fail(`${server.id} was removed, then promoted`)
    const requiredIndex = this.#requiredIndex(configuration.index)
    const { lastIndex } = server.disk
    if (lastIndex >= requiredIndex) return
    this.#fail(`${server.id} was promoted with ${lastIndex} of ${requiredIndex} entries`)
  }

  /** Returns the leader's last index one round before it proposed the entry at `index`. */
  #requiredIndex(index: Index): Index {
    const { timeoutMs } = this.#components
    const before = this.#samples.findLast(({ lastIndex }) => lastIndex < index)
    if (before === undefined) return 0
    const roundMs = before.atMs - ROUND_TIMEOUTS * timeoutMs
    const first = this.#samples[0]
    const sample = this.#samples.findLast(({ atMs }) => atMs <= roundMs) ?? first
    return sample?.lastIndex ?? 0
  }

  #suffrageIn({ servers }: Configuration): 'voter' | 'learner' | undefined {
    return servers.find(({ id }) => id === this.#components.server.id)?.suffrage
  }

  #fail(detail: string): void {
    this.#components.verdict.fail('staging', detail)
  }
}
