/**
 * Containers of other nodes, through a manager: a request about one travels as it is over a stream
 * of the mesh, to a small API of containers there, and its answer back, so that all that works here
 * works there. The node that runs the container checks by its replica that the asker is a manager.
 */
import type { Duplex } from 'node:stream'
import { finished } from 'node:stream/promises'
import { z } from 'zod'
import { BoundedMap } from '../base/bounded-map.ts'
import type { RemoteContainers, RemoteRequest } from '../api/containers/remote-containers.ts'
import type { Caller } from '../api/access/callers.ts'
import type { SwarmContext } from '../api/ports.ts'
import type { Reply } from '../api/http/reply.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Duplex as MeshStream, Mesh } from '../mesh/ports.ts'
import { streamOfConnection } from '../network/userspace/remote-stream.ts'
import type { Task } from '../store/tables/tasks.ts'
import { isTerminal } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import { relayRequest } from './relayed-request.ts'

/** Name of the mesh's stream. */
export const CONTAINERS_METHOD = 'agent.containers'

/** Digits of a node's id, with which ids of programs beside containers begin. */
const NODE_ID_LENGTH = 25

/** How many cut exec sessions a manager remembers; the oldest are forgotten. */
const CUT_EXECS_MAX = 1_000

const EXEC_PATH = /^\/v[^/]+\/exec\/([^/]+)\/(start|json)\?/

const callerSchema = z.object({
  user: z.string().max(120),
  access: z.enum(['change', 'look', 'none']),
})

/** The small API: it answers on whatever connection it is given. */
export interface ContainerServer {
  accept(connection: Duplex, caller: Caller): void
}

/** Accepts the container requests that managers relay to this node. */
export class RelayListener implements Disposable {
  readonly #server: () => ContainerServer | undefined
  readonly #streams = new Set<MeshStream>()
  #isClosed = false

  /** The mesh starts before the API, so `server` returns undefined until the API is up. */
  constructor(server: () => ContainerServer | undefined) {
    this.#server = server
  }

  /** Serves one stream to its end. @throws PERMISSION_DENIED, INVALID_ARGUMENT, UNAVAILABLE */
  async serve(store: StoreView, header: unknown, stream: MeshStream): Promise<void> {
    if (store.get('nodes', stream.nodeId)?.spec.Role !== 'manager') {
      const message = `containers: node ${stream.nodeId} is not a manager`
      throw new SwarmError('PERMISSION_DENIED', message)
    }
    const caller = callerSchema.safeParse(header)
    if (!caller.success) throw new SwarmError('INVALID_ARGUMENT', 'containers: malformed request')
    const server = this.#server()
    if (this.#isClosed || server === undefined) {
      throw new SwarmError('UNAVAILABLE', 'containers: the daemon is starting or stopping')
    }
    const connection = streamOfConnection(stream)
    this.#streams.add(stream)
    try {
      server.accept(connection, caller.data)
      // A session that has read all of its input would not notice a loss until its next output.
      const loss = stream.closed().then((error) => error && connection.destroy(error))
      await Promise.all([finished(connection), loss])
    } finally {
      this.#streams.delete(stream)
      connection.destroy()
    }
  }

  /**
   * Resets the requests in progress and refuses new ones. Call it before the server closes: that
   * ends logs and other streams normally, and a manager would take them for complete.
   */
  [Symbol.dispose](): void {
    this.#isClosed = true
    const reason = new SwarmError('SHUTTING_DOWN', 'containers: the daemon is stopping')
    for (const stream of this.#streams) stream.abort(reason)
  }
}

/** What it takes. */
interface ContainerRelayComponents {
  context(): SwarmContext | undefined
  /** Undefined: this node is in no swarm. */
  mesh(): Pick<Mesh, 'openStream'> | undefined
  isManager(): boolean
}

/** See the module. */
export class ContainerRelay implements RemoteContainers {
  readonly #components: ContainerRelayComponents
  /** Ids of execs whose output did not all arrive here. Their own node may not know that. */
  readonly #cutExecs = new BoundedMap<string, true>(CUT_EXECS_MAX)

  constructor(components: ContainerRelayComponents) {
    this.#components = components
  }

  nodeOfExec(id: string): string | undefined {
    const context = this.#components.context()
    const nodeId = id.slice(0, NODE_ID_LENGTH)
    const isFar = context?.store.get('nodes', nodeId) !== undefined && nodeId !== context.nodeId
    return isFar ? nodeId : undefined
  }

  find(reference: string): { readonly id: string; readonly nodeId: string } | undefined {
    const context = this.#components.context()
    const task = context && taskMeant(context.store, reference)
    return task && { id: task.id, nodeId: task.nodeId }
  }

  async forward(nodeId: string, request: RemoteRequest): Promise<Reply> {
    const mesh = this.#components.mesh()
    if (!this.#components.isManager() || mesh === undefined) {
      const advice = 'ask a manager, or that node itself'
      const message = `this container runs on node ${nodeId}, and this one is a worker: ${advice}`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const { caller, signal, path } = request
    const [, execId, action] = EXEC_PATH.exec(path) ?? []
    // A terminal has no error frames, so its client learns of a failure only from this request.
    if (execId !== undefined && action === 'json' && this.#cutExecs.has(execId)) {
      const message =
        'the exec session was cut: its output is incomplete, and it may still be running'
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const stream = await mesh.openStream(nodeId, CONTAINERS_METHOD, caller, { signal })
    const reply = await relayRequest(stream, request)
    if (execId === undefined || reply.type !== 'session') return reply
    const carry = (client: Duplex): Promise<void> =>
      reply.carry(client).catch((error: unknown) => {
        if (isSwarmError(error, 'UNAVAILABLE')) this.#rememberCut(execId)
        throw error
      })
    return { ...reply, carry }
  }

  #rememberCut(execId: string): void {
    if (!this.#cutExecs.has(execId)) this.#cutExecs.set(execId, true)
  }
}

/**
 * What people mean by the name of a container in the swarm: a task's id or the beginning of it, its
 * name or that without the id (`web.1`), or a service that has one task.
 * @throws INVALID_ARGUMENT the service has several
 */
function taskMeant(store: StoreView, reference: string): Task | undefined {
  const name = reference.replace(/^\//, '')
  const [serviceName = '', place, id = ''] = name.split('.')
  const [service] = store.find('services', 'name', serviceName)
  if (service === undefined) {
    const begun = name === '' ? [] : store.findByIdPrefix('tasks', name)
    return begun.length === 1 ? begun[0] : undefined
  }
  const isMeant = (task: Task): boolean =>
    task.id.startsWith(id) &&
    (place === undefined || place === (task.slot > 0 ? String(task.slot) : task.nodeId))
  const meant = store
    .find('tasks', 'serviceId', service.id)
    .filter((task) => task.nodeId !== '' && isMeant(task))
    .toSorted((one, other) => other.meta.createdVersion - one.meta.createdVersion)
  const running = meant.filter((task) => !isTerminal(task.status.state))
  if (place === undefined && running.length > 1) {
    const names = running.map((task) => `${serviceName}.${task.slot || task.nodeId}`)
    const message = `service ${serviceName} has several containers: name one of ${names.join(', ')}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  return running[0] ?? meant[0]
}
