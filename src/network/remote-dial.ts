/**
 * Connects one node to a task on another node. This module implements both ends of the mesh stream
 * for `DIAL_METHOD`. The mesh only proves that the caller is a member, so the server checks in its
 * own store that the task runs on its node and publishes the port. The server then connects to the
 * task and sends one status byte before any data, which lets the client distinguish a refused
 * connection from a silent task and try another backend.
 *
 * This module does not depend on the mesh's types: `daemon/` supplies the function that opens a
 * stream.
 */
import * as z from 'zod'
import type { Clock } from '../base/clock.ts'
import { whenAborted } from '../base/deadline.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Commit, StoreView } from '../store/view.ts'
import { drainConnections, type DrainResult } from './servers/drain-connections.ts'
import type { Backend, DialOptions, RemoteConnection, RemoteDialer } from './interfaces.ts'
import { abortReason } from './userspace/abort-reason.ts'
import { relayDatagrams } from './userspace/datagram-link.ts'
import { dialLocal, type SocketAddress } from './userspace/dial.ts'
import { relay } from './userspace/relay.ts'
import { toDuplex } from './userspace/remote-stream.ts'
import { taskAddress } from './servers/desired-servers.ts'
import { meshStream, type HeaderOf } from '../base/mesh-method.ts'

export const DIAL_METHOD = meshStream({
  name: 'network.dial',
  callers: 'members',
  header: () =>
    z.object({
      taskId: z.string(),
      /** Has the same meaning as in {@link Backend}. */
      port: z.number(),
      protocol: z.enum(['tcp', 'udp']).default('tcp'),
    }),
})

type DialRequest = HeaderOf<typeof DIAL_METHOD>

/** Values of the status byte that the server sends first. */
const CONNECTED = 0
const REFUSED = 1

/** Timeout for connecting to the local task. It is shorter than the client's own timeout. */
const DIAL_TIMEOUT_MS = 2_500

/** How long the client has to read the rest of a response after the task has closed. */
const FLUSH_TIMEOUT_MS = 10_000

/**
 * Maximum number of datagrams queued in each direction. Further ones are dropped, as UDP allows.
 */
const DATAGRAMS_PENDING_MAX = 16

/** Maximum size of a rejection message. Longer messages are truncated. */
const REJECTION_BYTES_MAX = 1_024

/** Opens a `DIAL_METHOD` mesh stream to a node. */
type OpenDialStream = (
  nodeId: string,
  request: DialRequest,
  options: { readonly signal: AbortSignal },
) => Promise<RemoteConnection>

/** The client end: a {@link RemoteDialer} that uses mesh streams. */
export class StreamDialer implements RemoteDialer {
  readonly #open: OpenDialStream

  constructor(open: OpenDialStream) {
    this.#open = open
  }

  /** @throws UNAVAILABLE if the remote node refuses, or any error from opening the stream */
  async dial(backend: Backend, options: DialOptions): Promise<RemoteConnection> {
    const { signal, protocol = 'tcp' } = options
    const request = { taskId: backend.taskId, port: backend.port, protocol }
    const stream = await this.#open(backend.nodeId, request, { signal })
    using held = new DisposableStack()
    held.use(whenAborted(signal, () => stream.abort(abortReason(signal))))
    try {
      return { ...forwardedMethods(stream), source: await readStatus(stream, backend) }
    } catch (error) {
      stream.abort(new Error('dial: connection failed', { cause: error }))
      throw signal.aborted ? abortReason(signal) : error
    }
  }
}

interface DialTarget extends SocketAddress, Pick<DialRequest, 'taskId' | 'protocol'> {}

/** The server end: connects mesh streams to this node's tasks. */
export class DialServer {
  readonly #components: { readonly store: StoreView; readonly clock: Clock }
  readonly #options: { readonly nodeId: string }
  /** Abort controllers of the open streams, by task ID. */
  readonly #abortControllers = new Map<string, Set<AbortController>>()
  /** Open TCP connections. These promises never reject. */
  readonly #connections = new Set<Promise<void>>()
  readonly #unsubscribe: () => void
  #draining = false

  constructor(
    components: { readonly store: StoreView; readonly clock: Clock },
    options: { readonly nodeId: string },
  ) {
    this.#components = components
    this.#options = options
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
  }

  /** Serves one stream until it closes. A rejection is sent to the client rather than thrown. */
  async serve(request: DialRequest, stream: RemoteConnection): Promise<void> {
    const target = this.#resolveTarget(request)
    if ('rejection' in target) {
      await sendRejection(stream, target.rejection)
      return
    }
    const controller = new AbortController()
    const controllers = this.#abortControllers.get(target.taskId) ?? new Set()
    this.#abortControllers.set(target.taskId, controllers.add(controller))
    try {
      if (target.protocol === 'udp') await connectDatagrams(target, stream, controller.signal)
      else await this.#track(this.#connect(target, stream, controller.signal))
    } finally {
      controllers.delete(controller)
      if (controllers.size === 0) this.#abortControllers.delete(target.taskId)
    }
  }

  /**
   * Refuses new connections, so that clients try another replica, and drops any that are still open
   * after `timeoutMs`. It does not wait for UDP flows, because they never close.
   */
  async drain(timeoutMs: number): Promise<DrainResult> {
    this.#draining = true
    const result = await drainConnections(this.#components.clock, timeoutMs, {
      count: () => this.#connections.size,
      ended: () => Promise.allSettled(this.#connections),
    })
    this.close()
    return result
  }

  async #track(connection: Promise<void>): Promise<void> {
    this.#connections.add(connection)
    try {
      await connection
    } finally {
      this.#connections.delete(connection)
    }
  }

  /** Drops every connection and stops following the store. */
  close(): void {
    this.#unsubscribe()
    for (const taskId of this.#abortControllers.keys()) this.#drop(taskId, 'this node is stopping')
  }

  /** Drops connections to tasks that stopped running, since their addresses may soon be reused. */
  #onCommit(commit: Commit): void {
    if (this.#abortControllers.size === 0) return
    for (const taskId of this.#abortControllers.keys()) {
      if (commit.type === 'changes' && !commit.changes.some((change) => change.id === taskId))
        continue
      const task = this.#components.store.get('tasks', taskId)
      if (task?.status.state !== 'running') this.#drop(taskId, 'no longer running')
    }
  }

  #drop(taskId: string, detail: string): void {
    const reason = new SwarmError('ABORTED', `task ${taskId}: ${detail}`)
    for (const controller of this.#abortControllers.get(taskId) ?? []) controller.abort(reason)
  }

  async #connect(
    target: SocketAddress,
    stream: RemoteConnection,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock } = this.#components
    let socket
    try {
      socket = await dialLocal(target, { clock, signal, timeoutMs: DIAL_TIMEOUT_MS })
      await stream.write(Uint8Array.of(CONNECTED))
    } catch (error) {
      socket?.destroy()
      await sendRejection(stream, errorText(error))
      return
    }
    await relay(toDuplex(stream), socket, { clock, signal, flushMs: FLUSH_TIMEOUT_MS })
  }

  /** Resolves a request to a local address, or returns the reason for rejecting it. */
  #resolveTarget(request: DialRequest): DialTarget | { readonly rejection: string } {
    if (this.#draining) return { rejection: 'this node is stopping' }
    const task = this.#components.store.get('tasks', request.taskId)
    const subject = `task ${request.taskId}`
    if (task === undefined || task.nodeId !== this.#options.nodeId) {
      return { rejection: `${subject} is not on this node` }
    }
    if (task.status.state !== 'running' || task.desiredState !== 'running') {
      return { rejection: `${subject} is not running` }
    }
    const target = publishedAddresses(task, request.protocol).find(
      (address) => address.port === request.port,
    )
    return target === undefined
      ? { rejection: `${subject} does not publish port ${request.port}` }
      : { ...request, ...target }
  }
}

/** Returns the local addresses behind the task's published ports for a protocol. */
function publishedAddresses(task: Task, protocol: 'tcp' | 'udp'): SocketAddress[] {
  return task.ports.flatMap((port) => {
    const address = port.protocol === protocol ? taskAddress(task, port.targetPort) : undefined
    return address === undefined ? [] : [address]
  })
}

async function connectDatagrams(
  target: SocketAddress,
  stream: RemoteConnection,
  signal: AbortSignal,
): Promise<void> {
  try {
    await stream.write(Uint8Array.of(CONNECTED))
  } catch (error) {
    stream.abort(new Error('dial: could not send the reply', { cause: error }))
    return
  }
  await relayDatagrams(stream, target, { signal, pendingMax: DATAGRAMS_PENDING_MAX })
}

async function sendRejection(stream: RemoteConnection, text: string): Promise<void> {
  const message = new TextEncoder().encode(text).subarray(0, REJECTION_BYTES_MAX)
  try {
    await stream.write(Uint8Array.of(REFUSED, ...message))
    await stream.end()
  } catch (error) {
    stream.abort(new Error(text, { cause: error }))
  }
}

/** Waits for the status byte and returns the data after it. @throws UNAVAILABLE if refused */
async function readStatus(
  stream: RemoteConnection,
  backend: Backend,
): Promise<AsyncIterable<Uint8Array>> {
  const chunks = stream.source[Symbol.asyncIterator]()
  let first = new Uint8Array()
  while (first.length === 0) {
    const next = await chunks.next()
    if (next.done === true) throw unavailable(backend, 'the stream ended')
    first = Uint8Array.from(next.value)
  }
  if (first[0] === CONNECTED) return prependChunk(first.subarray(1), chunks)
  const messageChunks: Uint8Array[] = [first.subarray(1)]
  let size = first.length
  while (size < REJECTION_BYTES_MAX) {
    const next = await chunks.next()
    if (next.done === true) break
    messageChunks.push(next.value)
    size += next.value.length
  }
  throw unavailable(
    backend,
    Buffer.concat(messageChunks).subarray(0, REJECTION_BYTES_MAX).toString(),
  )
}

function unavailable(backend: Backend, text: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `node ${backend.nodeId}: ${text}`)
}

async function* prependChunk(
  first: Uint8Array,
  chunks: AsyncIterator<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  if (first.length > 0) yield first
  for (;;) {
    const next = await chunks.next()
    if (next.done === true) return
    yield next.value
  }
}

function forwardedMethods(stream: RemoteConnection): Omit<RemoteConnection, 'source'> {
  return {
    write: (chunk) => stream.write(chunk),
    end: () => stream.end(),
    abort: (reason) => stream.abort(reason),
  }
}
