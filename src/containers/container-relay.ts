/**
 * Gives managers access to containers on other nodes. A request is forwarded unchanged over a mesh
 * stream to a container-only API server on the other node, and the response is passed back, so
 * every local operation also works remotely.
 */
import type { Duplex } from 'node:stream'
import { finished } from 'node:stream/promises'
import * as z from 'zod'
import { BoundedMap } from '../base/bounded-map.ts'
import type { RemoteContainers, RemoteRequest } from './remote-containers.ts'
import type { Caller } from '../http/callers.ts'
import { hasFullName, serviceOfContainer, servicesNamed, slotName } from '../store/task-names.ts'
import type { SwarmContext } from '../cluster/interfaces.ts'
import type { Reply } from '../http/reply.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Duplex as MeshDuplex, Mesh } from '../mesh/interfaces.ts'
import { toDuplex } from '../network/userspace/remote-stream.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import { relayRequest } from './relayed-request.ts'
import { meshStream, type HeaderOf } from '../base/mesh-method.ts'
import { awaitsHandover } from '../store/specs/task-handover.ts'
import { shownTasks, type TaskFilter } from '../store/specs/standby.ts'

/** Length of a node ID, which is the prefix of every exec ID. */
const NODE_ID_LENGTH = 25

/** Number of interrupted exec sessions that a manager remembers. The oldest are dropped. */
const INTERRUPTED_EXECS_MAX = 1_000

const EXEC_PATH = /^\/v[^/]+\/exec\/([^/]+)\/(start|json)\?/

/** The name of read-only access on the wire, which older releases send and expect. */
const WIRE_READ_ACCESS = 'look'

export const CONTAINERS_METHOD = meshStream({
  name: 'agent.containers',
  callers: 'managers',
  header: () =>
    z.object({ user: z.string().max(120), access: z.enum(['change', WIRE_READ_ACCESS, 'none']) }),
})

type WireCaller = HeaderOf<typeof CONTAINERS_METHOD>

function encodeCaller({ user, access }: Caller): WireCaller {
  return { user, access: access === 'read' ? WIRE_READ_ACCESS : access }
}

/** The container-only API server, which serves any connection that it is given. */
export interface ContainerServer {
  accept(connection: Duplex, caller: Caller): void
}

/** Accepts the container requests that managers relay to this node. */
export class RelayListener implements Disposable {
  readonly #server: () => ContainerServer | undefined
  readonly #streams = new Set<MeshDuplex>()
  #isClosed = false

  /** The mesh starts before the API, so `server` returns undefined until the API is up. */
  constructor(server: () => ContainerServer | undefined) {
    this.#server = server
  }

  /** Serves one stream until it ends. @throws UNAVAILABLE */
  async serve({ user, access }: WireCaller, stream: MeshDuplex): Promise<void> {
    const server = this.#server()
    if (this.#isClosed || server === undefined) {
      throw new SwarmError('UNAVAILABLE', 'containers: the daemon is starting or stopping')
    }
    const connection = toDuplex(stream)
    this.#streams.add(stream)
    try {
      server.accept(connection, { user, access: access === WIRE_READ_ACCESS ? 'read' : access })
      // Destroy the connection if the link is lost. Otherwise, a session that has read all of its
      // input would not notice until its next write.
      const loss = stream.closed().then((error) => error && connection.destroy(error))
      await Promise.all([finished(connection), loss])
    } finally {
      this.#streams.delete(stream)
      connection.destroy()
    }
  }

  /**
   * Resets the requests in progress and rejects new ones. Call this before closing the server,
   * which ends logs and other streams normally, so that a manager would mistake them for complete.
   */
  [Symbol.dispose](): void {
    this.#isClosed = true
    const reason = new SwarmError('SHUTTING_DOWN', 'containers: the daemon is stopping')
    for (const stream of this.#streams) stream.abort(reason)
  }
}

interface ContainerRelayComponents {
  context(): SwarmContext | undefined
  /** Returns undefined if this node is not in a swarm. */
  mesh(): Pick<Mesh, 'openStream'> | undefined
  isManager(): boolean
  /** The store with the task states that are not committed yet. */
  observed?(): StoreView | undefined
  /** Whether a node is unreachable while there is no leader to replace its tasks. */
  hasLostContact?(nodeId: string): boolean
  readonly shown?: TaskFilter
}

/** Relays container requests from a manager to the node that runs the container. */
export class ContainerRelay implements RemoteContainers {
  readonly #components: ContainerRelayComponents
  /**
   * IDs of exec sessions whose output did not fully arrive. The node that runs the session may not
   * know this.
   */
  readonly #interruptedExecs = new BoundedMap<string, true>(INTERRUPTED_EXECS_MAX)

  constructor(components: ContainerRelayComponents) {
    this.#components = components
  }

  nodeOfExec(id: string): string | undefined {
    const context = this.#components.context()
    const nodeId = id.slice(0, NODE_ID_LENGTH)
    const isRemote = context?.store.get('nodes', nodeId) !== undefined && nodeId !== context.nodeId
    return isRemote ? nodeId : undefined
  }

  find(reference: string): { readonly id: string; readonly nodeId: string } | undefined {
    const store = this.#components.observed?.() ?? this.#components.context()?.store
    const task = store && resolveTask(store, reference, this.#components)
    return task && { id: task.id, nodeId: task.nodeId }
  }

  async forward(nodeId: string, request: RemoteRequest): Promise<Reply> {
    const mesh = this.#components.mesh()
    if (!this.#components.isManager() || mesh === undefined) {
      const advice = 'run the command on a manager or on that node'
      const message = `the container runs on node ${nodeId}, and this node is a worker: ${advice}`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const { caller, signal, path } = request
    const [, execId, action] = EXEC_PATH.exec(path) ?? []
    // A terminal session has no error frames, so the client only learns of an interruption when it
    // inspects the exec session.
    if (execId !== undefined && action === 'json' && this.#interruptedExecs.has(execId)) {
      const message =
        'the exec session was interrupted: its output is incomplete, and it may still be running'
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const stream = await mesh.openStream(nodeId, CONTAINERS_METHOD, encodeCaller(caller), {
      signal,
    })
    const reply = await relayRequest(stream, request)
    if (execId === undefined || reply.type !== 'session') return reply
    const proxy = (client: Duplex): Promise<void> =>
      reply.proxy(client).catch((error: unknown) => {
        if (isSwarmError(error, 'UNAVAILABLE')) this.#markInterrupted(execId)
        throw error
      })
    return { ...reply, proxy }
  }

  #markInterrupted(execId: string): void {
    if (!this.#interruptedExecs.has(execId)) this.#interruptedExecs.set(execId, true)
  }
}

/**
 * Resolves a container reference to a task. Accepts a task ID or ID prefix, a task name with or
 * without the ID (`web.1`), or the name or `container_name` of a service that has one task.
 * Tasks on nodes that are out of contact count only if there are no others. A slot on a node that
 * is down still makes a service's name ambiguous, but within a slot such tasks come last.
 * @throws INVALID_ARGUMENT if the service has running tasks in several slots
 * @throws FAILED_PRECONDITION if several services have the `container_name`
 */
function resolveTask(
  store: StoreView,
  reference: string,
  components: Pick<ContainerRelayComponents, 'shown' | 'hasLostContact'>,
): Task | undefined {
  const name = reference.replace(/^\//, '')
  const parts = name.split('.')
  // The name that a service has in its Compose file may contain dots.
  const splits = [0, 1, 2].map((count) => Math.max(1, parts.length - count))
  const named = (end: number) => servicesNamed(store, parts.slice(0, end).join('.'))[0]
  const end = splits.find(named) ?? 1
  const owner = named(parts.length) === undefined ? serviceOfContainer(store, name) : undefined
  const [slotOrNode, id = ''] = owner === undefined ? parts.slice(end) : []
  const service = owner ?? named(end)
  if (service === undefined) {
    const prefixed = name === '' ? [] : store.findByIdPrefix('tasks', name)
    return prefixed.length === 1 ? prefixed[0] : undefined
  }
  const isMatch = (task: Task): boolean =>
    task.id.startsWith(id) &&
    (slotOrNode === undefined || slotOrNode === (task.slot > 0 ? String(task.slot) : task.nodeId))
  const matches = shownTasks(store.find('tasks', 'serviceId', service.id), components.shown)
    .filter((task) => task.nodeId !== '' && (isMatch(task) || hasFullName(task, name)))
    .toSorted((a, b) => b.meta.createdVersion - a.meta.createdVersion)
  const live = matches.filter((task) => !isTerminal(task.status.state) && !awaitsHandover(task))
  const isInContact = ({ nodeId }: Task): boolean => components.hasLostContact?.(nodeId) !== true
  const known = live.some(isInContact) ? live.filter(isInContact) : live
  const names = new Set(known.map(slotName))
  if (slotOrNode === undefined && names.size > 1) {
    const message = `service ${name} has several containers: use one of ${[...names].join(', ')}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const isReachable = (task: Task): boolean =>
    store.get('nodes', task.nodeId)?.status.state !== 'down' && isInContact(task)
  const newest = known.find(isReachable) ?? known[0]
  return newest === undefined ? matches[0] : chooseInSlot(newest, matches.filter(isReachable))
}

/**
 * Returns the running task in the slot of `newest`, or else the first that has a container. A task
 * that waits out a restart delay has none yet.
 */
function chooseInSlot(newest: Task, tasks: readonly Task[]): Task {
  const inSlot = tasks.filter((task) => slotName(task) === slotName(newest))
  const running = inSlot.find(({ status }) => status.state === 'running')
  return running ?? inSlot.find(({ status }) => status.container !== undefined) ?? newest
}
