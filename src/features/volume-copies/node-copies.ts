/**
 * This node's part in copies, as a source or a destination. Only a manager or a pair (`pairs/`) can
 * open a session, and only the destination that it named can fetch from a source's session. A
 * session ends when its owner closes it, becomes unreachable or stops polling, so an abandoned copy
 * installs nothing.
 */
import type { Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { LayerExchange } from '../../image/chunks/transfer/layer-exchange.ts'
import { DiskReserve } from '../../image/storage/disk-reserve.ts'
import { CopyReceiver, type ReceiverComponents } from './copy-receiver.ts'
import { CopySender, type SenderComponents } from './copy-sender.ts'
import { CopySession, interruptedError } from './copy-session.ts'
import { IncomingLocks } from './incoming-locks.ts'
import type { CopyHistory } from './incoming-volume.ts'
import { localLayers } from './memory-layer.ts'
import type { PackRequest, SessionRequest, Message, Step } from './messages.ts'
import type { Digest } from '../../image/oci/digest.ts'

/** A session ends if its owner has not polled for this long. */
const LEASE_MS = 30_000
/**
 * Each session needs memory for a manifest and two packs. More are refused.
 * @limit volumes Copies to or from one node at a time.
 */
const SESSIONS_MAX = 16

type NodeCopyComponents = SenderComponents & Omit<ReceiverComponents, 'locks'>

interface OpenSession {
  readonly owner: string
  readonly session: CopySession
  lease?: Timer
}

export class NodeCopies implements AsyncDisposable {
  readonly #components: NodeCopyComponents
  readonly #locks: IncomingLocks
  readonly #sessions = new Map<string, OpenSession>()
  readonly #closing = new Set<Promise<void>>()

  private constructor(components: NodeCopyComponents) {
    this.#components = components
    this.#locks = new IncomingLocks({ ...components, copies: components.volumes.copies })
  }

  static async open(components: NodeCopyComponents): Promise<NodeCopies> {
    const copies = new NodeCopies(components)
    copies.#serveChunks()
    for (const name of await components.volumes.copies.incomingVolumes())
      copies.#locks.expireLater(name)
    return copies
  }

  /** Answers a session's owner. @throws INVALID_ARGUMENT, or the error of a step */
  async onRequest(request: SessionRequest, from: string, history?: CopyHistory): Promise<unknown> {
    if (request.type === 'inspect') return await this.#inspect(request)
    const { id } = request
    if (request.type === 'start' && !this.#sessions.has(id))
      this.#open(id, request.step, from, history)
    const open = this.#sessions.get(id)
    if (open?.owner !== from) throw interruptedError()
    if (request.type === 'close') return await this.#close(id).then(() => null)
    open.lease?.cancel()
    open.lease = this.#components.clock.after(LEASE_MS, () => void this.#close(id))
    if (request.type === 'start') open.session.start(request.step)
    return await open.session.poll()
  }

  /** Answers a destination. @throws UNAVAILABLE unless a manager named it, INVALID_ARGUMENT */
  async onPackRequest(request: PackRequest, from: string): Promise<Digest | null> {
    const side = this.#sessions.get(request.id)?.session.side
    if (!(side instanceof CopySender) || side.toNodeId !== from) throw interruptedError()
    return await side.pack(request)
  }

  /** Aborts the sessions immediately, and cleans up in the background. */
  closeSessionsOf(owner: string): void {
    for (const [id, open] of this.#sessions) if (open.owner === owner) void this.#close(id)
  }

  /** Ends all sessions. Paused containers resume. */
  async closeSessions(): Promise<void> {
    for (const id of this.#sessions.keys()) void this.#close(id)
    await Promise.all(this.#closing)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.closeSessions()
    this.#locks[Symbol.dispose]()
  }

  #open(id: string, step: Step, owner: string, history?: CopyHistory): void {
    if (step.type !== 'send' && step.type !== 'receive') return
    if (new Set(step.volumes).size < step.volumes.length)
      throw new SwarmError('INVALID_ARGUMENT', 'copy: a volume is listed twice')
    if (this.#sessions.size >= SESSIONS_MAX)
      throw new SwarmError('UNAVAILABLE', `it is already taking part in ${SESSIONS_MAX} copies`)
    const components = { ...this.#components, locks: this.#locks }
    const side =
      step.type === 'send'
        ? new CopySender(components, step)
        : new CopyReceiver(components, id, { ...step, history })
    this.#sessions.set(id, { owner, session: new CopySession(components.clock, side) })
  }

  /** Never rejects. */
  async #close(id: string): Promise<void> {
    const open = this.#sessions.get(id)
    if (open === undefined) return
    this.#sessions.delete(id)
    open.lease?.cancel()
    const closed = open.session[Symbol.asyncDispose]().catch((error: unknown) => {
      this.#components.log.warn({ err: error }, 'could not clean up after a copy')
    })
    this.#closing.add(closed)
    await closed
    this.#closing.delete(closed)
  }

  #senders(): CopySender[] {
    const sides = [...this.#sessions.values()].map(({ session }) => session.side)
    return sides.filter((side) => side instanceof CopySender)
  }

  #serveChunks(): void {
    const { root } = this.#components.volumes.copies
    const layers = {
      ...localLayers(() => this.#senders().flatMap((sender) => sender.layers)),
      has: () => false,
      ensure: () => Promise.reject(new SwarmError('UNIMPLEMENTED', 'copy: a source only sends')),
    }
    const storage = { layers, reserve: new DiskReserve(root), directory: root }
    new LayerExchange(this.#components, storage).serve((nodeId, { diffId }) => {
      const isOffered = this.#senders()
        .filter(({ toNodeId }) => toNodeId === nodeId)
        .some((sender) => sender.layers.some(({ indexDigest }) => indexDigest === diffId))
      if (isOffered) return Promise.resolve()
      const message = `node ${nodeId} is not the destination of this copy`
      return Promise.reject(new SwarmError('PERMISSION_DENIED', message))
    })
  }

  async #inspect(request: SessionRequest & { type: 'inspect' }): Promise<Message<'inspectResult'>> {
    const { volumes } = this.#components
    const states: Message<'inspectResult'> = []
    for (const name of request.volumes) {
      const volume = await volumes.exclusively([name], async () => {
        const isVacant =
          !(await volumes.identities.verify(name)) && volumes.identities.hasFile(name)
        return isVacant ? undefined : await volumes.find(name)
      })
      const source = volume?.copy?.nodeId
      const isCopy = source !== undefined && request.sourceNodeIds?.includes(source) !== false
      if (volume === undefined) states.push('missing')
      else states.push(isCopy ? 'copy' : 'other')
    }
    return states
  }
}
