/**
 * Lets a node report why it is disconnecting. It notifies the managers first, so that the leader
 * can write the reason into the node's record once it is marked down, where users on other machines
 * can see it. A node whose daemon shuts down cleanly gets a longer grace period. This is best
 * effort: a node is marked down even without a notice.
 */
import * as z from 'zod'
import type { Mesh } from '../../mesh/interfaces.ts'
import { STOPPED_MESSAGE } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import { OUTAGE_NOTICE_TIMEOUT_MS, STOP_NOTICE_TIMEOUT_MS } from '../limits.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'
import { pairsOf, partnerOf } from '../../store/specs/standby.ts'

const METHOD = meshMethod({
  name: 'cluster.outage',
  callers: 'members',
  request: () => z.string(),
  response: ignored,
})
/**
 * The mesh method for a clean shutdown. Like `METHOD`, it carries a reason. An older manager that
 * lacks this method treats the node as unresponsive.
 */
const STOP_METHOD = { ...METHOD, name: 'cluster.stop' }

/** Maximum length of a stored reason, in characters. */
const REASON_LENGTH_MAX = 256

interface Components {
  readonly mesh: Pick<Mesh, 'self' | 'handle' | 'onPeer' | 'request'>
  readonly store: StoreView
}

interface Notice {
  readonly reason: string
  /** Whether the daemon shut down cleanly, so that its containers are still running. */
  readonly isStop: boolean
}

/** Sends this node's outage notices and stores those of other nodes. */
export class OutageNotices {
  readonly #components: Components
  /** The latest notice of each member that has not reconnected. */
  readonly #notices = new Map<string, Notice>()

  constructor(components: Components) {
    this.#components = components
    const { mesh } = components
    mesh.handle(METHOD, (reason, from) => this.#onNotice(reason, from, false))
    mesh.handle(STOP_METHOD, (reason, from) => this.#onNotice(reason, from, true))
    mesh.onPeer(({ nodeId, reachable }) => {
      if (reachable) this.#notices.delete(nodeId)
    })
  }

  /** Returns the reason that the node gave, or undefined if it gave none or has reconnected. */
  reasonOf(nodeId: string): string | undefined {
    return this.#notices.get(nodeId)?.reason
  }

  /** Whether the node's daemon shut down cleanly and has not reconnected. */
  isStopped(nodeId: string): boolean {
    return this.#notices.get(nodeId)?.isStop === true
  }

  /** Notifies the managers and standby partners. Resolves after a short timeout at the latest. */
  notify(reason: string): Promise<void> {
    return this.#send(METHOD, reason, OUTAGE_NOTICE_TIMEOUT_MS)
  }

  /** Like `notify`, for a daemon that shuts down cleanly and leaves its containers running. */
  notifyStop(): Promise<void> {
    return this.#send(STOP_METHOD, STOPPED_MESSAGE, STOP_NOTICE_TIMEOUT_MS)
  }

  async #send(method: typeof METHOD, reason: string, timeoutMs: number): Promise<void> {
    const { mesh, store } = this.#components
    const managers = store.list('nodes').filter((node) => node.spec.Role === 'manager')
    const { nodeId } = mesh.self
    const partners = pairsOf(store, nodeId).flatMap((pair) => partnerOf(pair, nodeId) ?? [])
    const ids = new Set([...managers.map(({ id }) => id), ...partners])
    await Promise.allSettled([...ids].map((id) => mesh.request(id, method, reason, { timeoutMs })))
  }

  #onNotice(body: string, from: string, isStop: boolean): void {
    for (const id of this.#notices.keys()) {
      if (this.#components.store.get('nodes', id) === undefined) this.#notices.delete(id)
    }
    const reason = body.replaceAll(/\s+/g, ' ').slice(0, REASON_LENGTH_MAX)
    this.#notices.set(from, { reason, isStop })
  }
}
