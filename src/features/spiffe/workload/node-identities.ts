/**
 * Gives this node's tasks their identities. It follows the agent's tasks: each one that has not
 * ended keeps its socket, and each service with such a task, or with one that is about to be
 * restarted, keeps its credential.
 */
import { createHash } from 'node:crypto'
import type { Agent } from '../../../agent/agent.ts'
import type { TaskWait } from '../../../agent/task-hooks.ts'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import { SerialQueue } from '../../../base/serial-queue.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import type { TaskPlan } from '../../../runtime/executor.ts'
import { shouldRestart } from '../../../store/specs/restart-policy.ts'
import { isTerminal, type Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { findActiveTask } from '../active-task.ts'
import { readTrustBundle } from '../trust-bundle.ts'
import { Credential } from './credential.ts'
import { GrpcServer } from './grpc-server.ts'
import { hasSocket, listenForTask, removeSocket, withSocket } from './task-socket.ts'
import { WorkloadApi } from './workload-api.ts'
import type { BaseComponents } from '../../../base/components.ts'
import type { LoopHandle, Loops } from '../../../store/loops/loop.ts'
import { AuthorityClient, type ClientComponents } from '../authority/authority-client.ts'
import { TaskDirectories } from '../../../runtime/task-directory.ts'
import { CredentialFiles } from './credential-files.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { truncateReportText } from '../../../store/report-limits.ts'

export interface IdentitiesComponents extends BaseComponents {
  readonly nodeId: string
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'onPeer'>
  readonly agent: Pick<Agent, 'tasks' | 'onChange'>
  readonly authority: AuthorityClient
  readonly directories: Pick<TaskDirectories, 'path'>
  readonly files: CredentialFiles
  readonly loops: Loops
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

/** `directory` holds the certificates. */
export function openIdentities(
  components: BaseComponents &
    Pick<IdentitiesComponents & ClientComponents, 'agent' | 'signal' | 'request'>,
  { nodeId, store, mesh, keys, loops }: SwarmMember,
  { dataDirectory, directory }: { readonly dataDirectory: string; readonly directory: string },
): NodeIdentities {
  const shared = { ...components, nodeId, store, mesh, keys, loops }
  return new NodeIdentities({
    ...shared,
    authority: new AuthorityClient(shared, nodeId),
    directories: new TaskDirectories(dataDirectory),
    files: new CredentialFiles(shared, { directory, peerId: mesh.self.peerId }),
  })
}

export class NodeIdentities {
  readonly #components: IdentitiesComponents
  /** By {@link credentialName}. */
  readonly #credentials = new Map<string, Credential>()
  /** By task ID. */
  readonly #sockets = new Map<string, AsyncDisposable>()
  /** Serialises all changes to the two maps. */
  readonly #queue = new SerialQueue()
  readonly #loop: LoopHandle
  readonly #unsubscribe: () => void
  /** Whether the directory may hold a file that no credential owns. */
  #hasStaleFiles = true

  constructor(components: IdentitiesComponents) {
    this.#components = components
    const { agent, store, mesh, loops } = components
    this.#loop = loops.add({
      name: 'task identities',
      runsOn: 'all',
      subscribe: (wake) => agent.onChange(wake),
      load: () => ({
        pass: () => this.#queue.run(() => this.#reconcile()),
        markAll: () => this.#refresh(),
        onChange: ({ table }) => {
          if (table === 'identityAuthority') this.#refresh()
        },
      }),
    })
    this.#unsubscribe = mesh.onPeer(({ nodeId, reachable }) => {
      if (!reachable || store.get('nodes', nodeId)?.spec.Role !== 'manager') return
      for (const credential of this.#credentials.values()) credential.retrySoon()
    })
  }

  /** Serves the tasks that an earlier daemon has started. Never rejects. */
  async adopt(): Promise<void> {
    this.#loop.wake()
    await this.#loop.settled()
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

  /** Lists the invalid identities. The text omits the causes, so that it rarely changes. */
  describe(): { readonly identityProblem?: string } {
    const messages = this.certificates().flatMap(({ path, defect }) =>
      defect === undefined ? [] : [`the SPIFFE identity ${path} ${defect}`],
    )
    if (messages.length === 0) return {}
    return { identityProblem: truncateReportText(messages.toSorted().join('; ')) }
  }

  /** Returns the DER-encoded certificates that a rotation must see replaced. */
  certificatesInUse(): readonly Uint8Array[] {
    return [...this.#credentials.values()].flatMap(({ svid }) => (svid ? [svid.certificate] : []))
  }

  /** Stops serving, and keeps the files for the next daemon. The signal must have aborted. */
  async close(): Promise<void> {
    this.#unsubscribe()
    await this.#loop[Symbol.asyncDispose]()
    await this.#queue.settled()
    for (const id of this.#sockets.keys()) await this.#closeSocket(id)
    await Promise.all([...this.#credentials.values()].map((credential) => credential.close()))
  }

  #refresh(): void {
    for (const credential of this.#credentials.values()) credential.refresh()
  }

  async #reconcile(): Promise<void> {
    const { agent, directories, signal } = this.#components
    if (signal.aborted) return
    const tasks = agent.tasks().filter((task) => needsCredential(task))
    const live = new Set(
      tasks.filter(({ status }) => !isTerminal(status.state)).map(({ id }) => id),
    )
    let failure: SwarmError | undefined
    for (const task of tasks) {
      try {
        await this.#credentialOf(task)
        const isAdopted = live.has(task.id) && !this.#sockets.has(task.id)
        if (isAdopted && hasSocket(directories.path(task.id))) await this.#openSocket(task)
      } catch (error) {
        if (isSwarmError(error, 'SHUTTING_DOWN')) return
        // One task must not hold up the others.
        const message = `task ${task.id}: cannot serve the Workload API`
        failure ??= new SwarmError('RUNTIME_FAILED', message, { cause: error })
      }
    }
    for (const id of this.#sockets.keys()) {
      if (live.has(id)) continue
      await this.#closeSocket(id)
      await removeSocket(directories.path(id))
    }
    await this.#keepCredentials(tasks.map((task) => credentialName(task)))
    if (failure !== undefined) throw failure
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
   * that this node restarted while there was no leader.
   */
  #knownTaskId(task: Task): string {
    const { store, nodeId } = this.#components
    return (findActiveTask(store, nodeId, task) ?? task).id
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
