/** Connects `workload/` to the agent, and loads it when a task needs an identity. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { TaskHook, TaskWait } from '../../agent/task-hooks.ts'
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import { TaskDirectories, type TaskRecord } from '../../runtime/task-directory.ts'
import type {
  CertificateReport,
  IdentitiesComponents,
  NodeIdentities,
} from './workload/node-identities.ts'
import { truncateReportText } from '../../store/report-limits.ts'

interface Components extends Pick<IdentitiesComponents, 'authority' | 'clock' | 'random' | 'log'> {
  /** The agent is created later, because it needs this hook. */
  readonly getAgent: () => IdentitiesComponents['agent']
  readonly dataDirectory: string
}

export class LazyIdentities implements TaskHook {
  readonly #getAgent: Components['getAgent']
  readonly #directory: string
  readonly #identities: Lazy<NodeIdentities>
  readonly #stopping = new AbortController()
  #loaded: NodeIdentities | undefined

  constructor(components: Components, { nodeId, store, mesh, keys }: SwarmMember) {
    const { getAgent, dataDirectory, random } = components
    this.#getAgent = getAgent
    // The swarm's directory is deleted when the node leaves.
    const directory = join(dataDirectory, 'swarm', 'identities')
    this.#directory = directory
    this.#identities = new Lazy(async () => {
      const { CredentialFiles } = await import('./workload/credential-files.ts')
      const { NodeIdentities } = await import('./workload/node-identities.ts')
      this.#loaded = new NodeIdentities({
        ...components,
        nodeId,
        store,
        mesh,
        agent: getAgent(),
        directories: new TaskDirectories(dataDirectory),
        files: new CredentialFiles({ keys, random }, { directory, peerId: mesh.self.peerId }),
        signal: this.#stopping.signal,
      })
      return this.#loaded
    })
  }

  async complete(
    plan: TaskPlan,
    { task }: TaskRecord,
    signal: AbortSignal,
    onWaiting: TaskWait['onWaiting'],
  ): Promise<TaskPlan> {
    if (task.spec.RunOptions?.identity === undefined) return plan
    signal.throwIfAborted()
    return await (await this.#identities.get()).provide(plan, { signal, onWaiting })
  }

  /** Serves the tasks that the agent has adopted. Call it once the agent has started. */
  async resume(): Promise<void> {
    const tasks = this.#getAgent().tasks()
    const isUsed = tasks.some(({ spec }) => spec.RunOptions?.identity !== undefined)
    if (isUsed || existsSync(this.#directory)) await (await this.#identities.get()).adopt()
  }

  certificates(): readonly CertificateReport[] {
    return this.#loaded?.certificates() ?? []
  }

  problems(): readonly string[] {
    return this.certificates().flatMap(({ problem }) => problem ?? [])
  }

  /** Lists the invalid identities. The text omits the causes, so that it rarely changes. */
  defects(): string | undefined {
    const messages = this.certificates().flatMap(({ path, defect }) =>
      defect === undefined ? [] : [`the SPIFFE identity ${path} ${defect}`],
    )
    return messages.length === 0 ? undefined : truncateReportText(messages.toSorted().join('; '))
  }

  /** Call it when the agent begins to stop, or after it has removed its tasks. */
  async close(): Promise<void> {
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'identities: stopping'))
    await (await this.#identities.peek())?.close()
  }
}
