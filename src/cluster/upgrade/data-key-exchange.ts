/**
 * Keeps the data key's file (`data-key-file.ts`) in step with this node's role. Until the swarm has
 * the `managerKeys` feature, a promoted node fetches the key from another manager, and a demoted
 * one removes its file. A manager only answers nodes whose replicated role is manager; the mesh
 * authenticates the caller. Once the log holds the key for this node, the file is removed.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Mesh } from '../../mesh/ports.ts'
import { features } from '../../store/features.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { LatestTask } from '../../base/latest-task.ts'

const DATA_KEY_METHOD = 'cluster.dataKey'

/** Pause before managers are asked again. */
const RETRY_MS = 500

interface Components {
  readonly store: StoreView
  readonly mesh: Mesh
  readonly keys: ClusterKeys
  readonly clock: Clock
  readonly log: Logger
}

/** What is to become of this node's file. */
type Wish = 'fetch' | 'drop' | 'leave'

/** The data key to send to a node that joins as a manager; undefined if the log delivers it. */
export function dataKeyForNewManager(store: StoreView, keys: ClusterKeys): Uint8Array | undefined {
  return features(store).managerKeys ? undefined : keys.dataKey(store)
}

/** Follows this node's record. */
export class DataKeyExchange {
  readonly #components: Components
  readonly #nodeId: string
  readonly #undo: () => void
  readonly #stop = new AbortController()
  readonly #task: LatestTask<Wish>
  #wish: Wish = 'leave'

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#task = new LatestTask(
      () => this.#fulfil(),
      (error) => {
        if (this.#stop.signal.aborted) return
        components.log.error({ err: errorText(error) }, "could not update the data key's file")
      },
    )
    components.mesh.handle(DATA_KEY_METHOD, (_body, from) => Promise.resolve(this.#answer(from)))
    this.#undo = components.store.onCommit(() => this.#follow())
    this.#follow()
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'data key: node is stopping'))
    await this.#task.settled()
  }

  #follow(): void {
    const wish = this.#look()
    if (wish === this.#wish) return
    this.#wish = wish
    this.#task.request(wish)
  }

  /** A manager keeps its file until its record has the key. */
  #look(): Wish {
    const { store, keys } = this.#components
    const node = store.get('nodes', this.#nodeId)
    if (node === undefined) return this.#wish
    const isDone = node.spec.Role === 'worker' || store.get('managerKeys', node.id) !== undefined
    if (keys.file.key !== undefined) return isDone ? 'drop' : 'leave'
    return isDone || features(store).managerKeys ? 'leave' : 'fetch'
  }

  #answer(from: string): Uint8Array {
    const { store, keys } = this.#components
    const node = store.get('nodes', from)
    if (node?.spec.Role !== 'manager' || features(store).managerKeys) {
      throw new SwarmError('PERMISSION_DENIED', `node ${from}: does not get the data key this way`)
    }
    const dataKey = keys.dataKey(store)
    if (dataKey !== undefined) return dataKey
    throw new SwarmError('UNAVAILABLE', `node ${this.#nodeId}: does not hold the data key`)
  }

  async #fulfil(): Promise<void> {
    const { keys, clock, log } = this.#components
    if (this.#wish === 'drop') await keys.file.remove()
    while (this.#wish === 'fetch' && keys.file.key === undefined) {
      const found = await this.#ask()
      if (found === undefined) await delay(clock, RETRY_MS, this.#stop.signal)
      else await keys.file.write(found)
      log.debug({ received: found !== undefined }, 'asked for the data key')
    }
    this.#follow()
  }

  async #ask(): Promise<Uint8Array | undefined> {
    const { store, mesh, log } = this.#components
    const managers = store.list('nodes').filter((node) => node.spec.Role === 'manager')
    for (const manager of managers) {
      if (manager.id === this.#nodeId) continue
      try {
        const signal = this.#stop.signal
        const key = await mesh.request(manager.id, DATA_KEY_METHOD, undefined, { signal })
        if (key instanceof Uint8Array) return key
      } catch (error) {
        this.#stop.signal.throwIfAborted()
        log.debug({ peer: manager.id, err: errorText(error) }, 'manager gave no data key')
      }
    }
    return undefined
  }
}
