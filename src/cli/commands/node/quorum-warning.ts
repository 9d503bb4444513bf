/** Warns when a command leaves the swarm unable to survive the loss of a manager. */
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import { printableLine } from '../../../base/printable.ts'
import { byName, nameList } from '../../../base/wording.ts'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { CommandContext } from '../../parser/command.ts'

/** Returns undefined if the swarm can lose any one manager, or has none. */
export function quorumWarning(
  nodes: readonly NodeJson[],
  isUp: (node: NodeJson) => boolean = isReachable,
): string | undefined {
  const managers = nodes.filter(isManager)
  const down = managers.filter((node) => !isUp(node)).map(({ Description }) => Description.Hostname)
  const { length: count } = managers
  if (count === 0 || (count - down.length - 1) * 2 > count) return undefined
  const effect = 'running services continue, but nothing can be changed or rescheduled'
  if (down.length > 0) {
    return (
      `the swarm cannot afford to lose a manager, with ${down.length} of ${count} unreachable ` +
      `(${nameList(down.toSorted(byName))}). Without a majority, ${effect}.`
    )
  }
  const risk = count === 1 ? 'only one manager. While it' : 'two managers. While either one'
  return `the swarm has ${risk} is down, ${effect}. Three managers can survive the loss of one.`
}

export function printQuorumWarning({ console }: CommandContext, warning: string | undefined): void {
  if (warning !== undefined) console.writeError(`WARNING: ${printableLine(warning)}\n`)
}

/** Follows a command's changes, any of which may demote the node that answers the requests. */
export class QuorumWatch {
  readonly #context: CommandContext
  readonly #api: SwarmApi
  #nodes: readonly NodeJson[] = []
  #ownId = ''
  #target = 0
  #isRelevant = false

  private constructor(context: CommandContext) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
  }

  static async start(context: CommandContext): Promise<QuorumWatch> {
    const watch = new QuorumWatch(context)
    const api = watch.#api
    // Only a working manager lists the nodes, but `swarm leave` must run anywhere.
    watch.#nodes = (await api.nodes().catch(ignoreStatus())) ?? []
    const info = watch.#nodes.length > 1 ? await api.info().catch(ignoreStatus()) : undefined
    watch.#ownId = info?.Swarm.NodeID ?? ''
    watch.#target = info?.Swarm.Cluster?.Spec.Managers ?? 0
    return watch
  }

  /** Call this after each change that has succeeded. */
  async update(): Promise<void> {
    if (this.#ownId === '') return
    const before = this.#nodes
    this.#nodes =
      (await this.#api.nodes().catch(ignoreStatus())) ??
      before.filter(({ ID }) => ID !== this.#ownId)
    // A lone node has no redundancy to warn about, unless it has just lost it.
    this.#isRelevant ||= this.#nodes.length > 1 || before.filter(isManager).length > 1
  }

  report(): void {
    if (!this.#isRelevant) return
    printQuorumWarning(this.#context, quorumWarning(this.#nodes))
    const { length: count } = this.#nodes.filter(isManager)
    if (count === 0 || count >= this.#target) return
    this.#context.console.writeError(
      `The swarm is set to keep ${this.#target} managers, so it will promote candidates if it can.\n`,
    )
  }
}

function isManager({ Spec }: NodeJson): boolean {
  return Spec.Role === 'manager'
}

function isReachable({ Status, ManagerStatus }: NodeJson): boolean {
  return Status.State !== 'down' && ManagerStatus?.Reachability === 'reachable'
}
