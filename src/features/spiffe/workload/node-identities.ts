/**
 * Gives this node's tasks their identities. It follows the agent's tasks: each one that has not
 * ended keeps its socket, and each service with such a task, or with one that is about to be
 * restarted, keeps its credential.
 */
import { createHash } from 'node:crypto'
import type { Agent } from '../../../agent/agent.ts'
import type { TaskWait } from '../../../agent/task-hooks.ts'
import type { Clock } from '../../../base/clock.ts'
import { isSwarmError } from '../../../base/errors.ts'
import { LatestTask } from '../../../base/latest-task.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import { SerialQueue } from '../../../base/serial-queue.ts'
import type { Mesh } from '../../../mesh/ports.ts'
import type { TaskPlan } from '../../../runtime/executor.ts'
import type { TaskDirectories } from '../../../runtime/task-directory.ts'
import { shouldRestart } from '../../../store/specs/restart-policy.ts'
import { compareTaskStates, isTerminal, type Task } from '../../../store/tables/tasks.ts'
import type { Commit, StoreView } from '../../../store/view.ts'
import type { Authority } from '../protocol.ts'
import { readTrustBundle } from '../trust-bundle.ts'
import { Credential } from './credential.ts'
import type { CredentialFiles } from './credential-files.ts'
import { GrpcServer } from './grpc-server.ts'
import { hasSocket, listenForTask, removeSocket, withSocket } from './task-socket.ts'
import { WorkloadApi } from './workload-api.ts'

export interface IdentitiesComponents {
  readonly nodeId: string
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'onPeer'>
  readonly agent: Pick<Agent, 'tasks' | 'onChange'>
  readonly authority: Authority
  readonly directories: Pick<TaskDirectories, 'path'>
  readonly files: CredentialFiles
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Aborts before the agent stops, after which its list of tasks is incomplete. */
  readonly signal: AbortSignal
}

/** The state of one certificate, for metrics and `info`. */
export interface CertificateReport {
  readonly path: string
  readonly isValid: boolean
  /** A wall time, or undefined if the node has no certificate yet. */
  readonly expiryMs: number | undefined
  /** Why peers will not accept it, such as `has expired`. */
  readonly defect: string | undefined
  readonly problem: string | undefined
}

export class NodeIdentities {
  readonly #components: IdentitiesComponents
  /** By {@link credentialName}. */
  readonly #credentials = new Map<string, Credential>()
  /** By task ID. */
  readonly #sockets = new Map<string, AsyncDisposable>()
  /** Serialises all changes to the two maps. */
  readonly #queue = new SerialQueue()
  readonly #reconciler: LatestTask<void>
  readonly #subscriptions = new DisposableStack()
  /** Whether the directory may hold a file that no credential owns. */
  #hasStaleFiles = true

  constructor(components: IdentitiesComponents) {
    this.#components = components
    const { agent, store, mesh, authority, log } = components
    this.#reconciler = new LatestTask(
      () => this.#queue.run(() => this.#reconcile()),
      (error) => log.error({ err: error }, 'cannot update the identities of tasks'),
    )
    this.#subscriptions.defer(agent.onChange(() => this.#reconciler.request()))
    this.#subscriptions.defer(store.onCommit((commit) => this.#onCommit(commit)))
    this.#subscriptions.defer(
      mesh.onPeer(({ nodeId, reachable }) => {
        if (!reachable || store.get('nodes', nodeId)?.spec.Role !== 'manager') return
        for (const credential of this.#credentials.values()) credential.retrySoon()
      }),
    )
    authority.trackCertificates(() =>
      [...this.#credentials.values()].flatMap(({ svid }) => (svid ? [svid.certificate] : [])),
    )
  }

  /** Serves the tasks that an earlier daemon has started. Never rejects. */
  async adopt(): Promise<void> {
    this.#reconciler.request()
    await this.#reconciler.settled()
  }

  /** Waits for the task's certificate, opens its socket, and returns the plan that mounts it. */
  async provide(plan: TaskPlan, { signal, onWaiting }: TaskWait): Promise<TaskPlan> {
    const { task } = plan
    const credential = await this.#queue.run(() => this.#credentialOf(task))
    await credential.untilUsable(onWaiting, signal)
    await this.#queue.run(() => this.#openSocket(task))
    return withSocket(plan)
  }

  certificates(): readonly CertificateReport[] {
    // A service that was removed and created again briefly has two credentials with one path.
    const byPath = new Map(this.#credentials.values().map((item) => [item.path, item]))
    return [...byPath.values()]
  }

  /** Stops serving, and keeps the files for the next daemon. The signal must have aborted. */
  async close(): Promise<void> {
    this.#subscriptions.dispose()
    await this.#queue.settled()
    for (const id of this.#sockets.keys()) await this.#closeSocket(id)
    await Promise.all([...this.#credentials.values()].map((credential) => credential.close()))
  }

  #onCommit(commit: Commit): void {
    const isRelevant =
      commit.type === 'restored' ||
      commit.changes.some(({ table }) => table === 'identityAuthority')
    if (!isRelevant) return
    for (const credential of this.#credentials.values()) credential.refresh()
  }

  async #reconcile(): Promise<void> {
    const { agent, directories, signal, log } = this.#components
    if (signal.aborted) return
    const tasks = agent.tasks().filter((task) => needsCredential(task))
    const live = new Set(
      tasks.filter(({ status }) => !isTerminal(status.state)).map(({ id }) => id),
    )
    for (const task of tasks) {
      try {
        await this.#credentialOf(task)
        const isAdopted = live.has(task.id) && !this.#sockets.has(task.id)
        if (isAdopted && hasSocket(directories.path(task.id))) await this.#openSocket(task)
      } catch (error) {
        if (isSwarmError(error, 'SHUTTING_DOWN')) return
        log.error({ err: error, task: task.id }, 'cannot serve the Workload API to a task')
      }
    }
    for (const id of this.#sockets.keys()) {
      if (live.has(id)) continue
      await this.#closeSocket(id)
      await removeSocket(directories.path(id))
    }
    await this.#keepCredentials(tasks.map((task) => credentialName(task)))
  }

  async #keepCredentials(names: readonly string[]): Promise<void> {
    const needed = new Set(names)
    for (const [name, credential] of this.#credentials) {
      if (needed.has(name)) continue
      this.#credentials.delete(name)
      this.#hasStaleFiles = true
      await credential.close()
    }
    if (this.#hasStaleFiles) await this.#components.files.keepOnly([...needed])
    this.#hasStaleFiles = false
  }

  async #credentialOf(task: Task): Promise<Credential> {
    const { store, authority, signal: stopping } = this.#components
    stopping.throwIfAborted()
    const name = credentialName(task)
    const credential =
      this.#credentials.get(name) ??
      (await Credential.open(
        {
          ...this.#components,
          readBundle: () => ({ bundle: readTrustBundle(store), index: store.index }),
          requestCertificate: (publicKey, signal) =>
            authority.x509({ taskId: this.#knownTaskId(task), publicKey }, signal),
        },
        { name, path: task.spec.RunOptions?.identity ?? '' },
      ))
    this.#credentials.set(name, credential)
    return credential
  }

  async #openSocket(task: Task): Promise<void> {
    const { clock, log, store, authority, directories } = this.#components
    const api = new WorkloadApi({
      clock,
      credential: await this.#credentialOf(task),
      requestToken: (audience, signal) => {
        const taskId = store.get('tasks', task.id) ? task.id : this.#knownTaskId(task)
        return authority.jwt({ taskId, audience }, signal)
      },
    })
    const server = new GrpcServer({ clock, log, handle: (call) => api.handle(call) })
    // A task that is restarted under the same ID has lost its directory.
    await this.#closeSocket(task.id)
    this.#sockets.set(task.id, await listenForTask(server, directories.path(task.id)))
  }

  async #closeSocket(taskId: string): Promise<void> {
    const socket = this.#sockets.get(taskId)
    this.#sockets.delete(taskId)
    await socket?.[Symbol.asyncDispose]()
  }

  /**
   * Returns a task with the same identity that the managers know. They have not heard of a task
   * that this node restarted while there was no leader. The desired state of a job's task is
   * `complete`.
   */
  #knownTaskId(task: Task): string {
    const { store, nodeId } = this.#components
    const name = credentialName(task)
    const known = store.find('tasks', 'nodeId', nodeId).find((other) => {
      const isActive =
        !isTerminal(other.status.state) && compareTaskStates(other.desiredState, 'complete') <= 0
      return isActive && other.serviceId === task.serviceId && credentialName(other) === name
    })
    return (known ?? task).id
  }
}

function needsCredential(task: Task): boolean {
  if (task.spec.RunOptions?.identity === undefined) return false
  return !isTerminal(task.status.state) || (task.desiredState === 'running' && shouldRestart(task))
}

/** During an update that changes a service's SPIFFE ID, its old and new tasks differ. */
function credentialName({ serviceId, spec }: Task): string {
  return createHash('sha256').update(`${serviceId} ${spec.RunOptions?.identity}`).digest('hex')
}
