/**
 * Why a node disconnects, in its own words. It tells the managers first, so that the leader can
 * write the reason into the node's record once it counts as down: users look there, from another
 * machine. One whose daemon stops in order is given more time before that. Best effort: without a
 * notice the node is down all the same.
 */
import { SwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/ports.ts'
import type { StoreView } from '../../store/view.ts'
import { OUTAGE_NOTICE_TIMEOUT_MS, STOP_NOTICE_TIMEOUT_MS } from '../limits.ts'

const METHOD = 'cluster.outage'
/** Its body is a reason, too. Release 0.1.0 does not know it and treats the node as silent. */
const STOP_METHOD = 'cluster.stop'
const STOP_REASON = 'its daemon was stopped'

/** Longest reason that is kept, characters. */
const REASON_LENGTH_MAX = 256

interface Components {
  readonly mesh: Pick<Mesh, 'handle' | 'onPeer' | 'request'>
  readonly store: StoreView
}

interface Notice {
  readonly reason: string
  /** Whether its daemon was stopped in order, so that its containers run on. */
  readonly isStop: boolean
}

/** What other nodes said before they disconnected, and this node's own notices. */
export class OutageNotices {
  readonly #components: Components
  /** Of nodes that have not come back; at most one a member. */
  readonly #reasons = new Map<string, Notice>()

  constructor(components: Components) {
    this.#components = components
    const { mesh } = components
    const handle = (method: string, isStop: boolean): void =>
      mesh.handle(method, (body, from) => Promise.resolve(this.#onNotice(body, from, isStop)))
    handle(METHOD, false)
    handle(STOP_METHOD, true)
    mesh.onPeer(({ nodeId, reachable }) => {
      if (reachable) this.#reasons.delete(nodeId)
    })
  }

  /** What that node said; undefined when it said nothing, or has come back since. */
  reasonOf(nodeId: string): string | undefined {
    return this.#reasons.get(nodeId)?.reason
  }

  /** Whether that node's daemon was stopped in order and has not come back. */
  isStopped(nodeId: string): boolean {
    return this.#reasons.get(nodeId)?.isStop === true
  }

  /** Tells all managers that can be reached. Resolves soon, even when none answers. */
  tell(reason: string): Promise<void> {
    return this.#tell(METHOD, reason, OUTAGE_NOTICE_TIMEOUT_MS)
  }

  /** The same of a daemon that stops in order and leaves its containers running. */
  tellStop(): Promise<void> {
    return this.#tell(STOP_METHOD, STOP_REASON, STOP_NOTICE_TIMEOUT_MS)
  }

  async #tell(method: string, reason: string, timeoutMs: number): Promise<void> {
    const { mesh, store } = this.#components
    const managers = store.list('nodes').filter((node) => node.spec.Role === 'manager')
    const tell = ({ id }: { readonly id: string }) =>
      mesh.request(id, method, reason, { timeoutMs })
    await Promise.allSettled(managers.map(tell))
  }

  #onNotice(body: unknown, from: string, isStop: boolean): void {
    if (typeof body !== 'string') {
      throw new SwarmError('INVALID_ARGUMENT', 'outage: the reason must be a string')
    }
    for (const id of this.#reasons.keys()) {
      if (this.#components.store.get('nodes', id) === undefined) this.#reasons.delete(id)
    }
    const reason = body.replaceAll(/\s+/g, ' ').slice(0, REASON_LENGTH_MAX)
    this.#reasons.set(from, { reason, isStop })
  }
}
