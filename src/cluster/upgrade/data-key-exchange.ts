/**
 * Keeps the data key file (`data-key-file.ts`) in sync with this node's role. Until the swarm has
 * the `managerKeys` feature, a promoted node fetches the key from another manager, and a demoted
 * node removes its file. A manager only serves the key to nodes whose replicated role is manager;
 * the mesh authenticates the caller. Once the log holds the key for this node, the file is removed.
 */
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { features } from '../../store/features.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { bytes, ignored, meshMethod } from '../../base/mesh-method.ts'

const DATA_KEY_METHOD = meshMethod({
  name: 'cluster.dataKey',
  callers: 'managers',
  request: ignored,
  response: bytes,
})

/** Delay before the managers are queried again. */
const RETRY_MS = 500

interface Components {
  readonly store: StoreView
  readonly mesh: Mesh
  readonly keys: ClusterKeys
  readonly log: Logger
}

/** The action to take on this node's key file. */
type FileAction = 'fetch' | 'drop' | 'keep'

/** The data key to send to a node that joins as a manager; undefined if the log delivers it. */
export function dataKeyForNewManager(store: StoreView, keys: ClusterKeys): Uint8Array | undefined {
  return features(store).managerKeys ? undefined : keys.dataKey(store)
}

/** Fetches or removes the key file when this node's record changes. */
export class DataKeyExchange {
  readonly #components: Components
  readonly #nodeId: string

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    components.mesh.handle(DATA_KEY_METHOD, (_body, from) => this.#onRequest(from))
  }

  readonly loop: Loop = {
    name: 'data key exchange',
    runsOn: 'all',
    isCore: true,
    wakesOn: ({ table, id }) => table === 'cluster' || id === this.#nodeId,
    load: ({ signal }) => ({ pass: () => this.#pass(signal) }),
  }

  /**
   * Decides what to do with the key file. A manager keeps the file until the log holds its copy of
   * the key.
   */
  #plan(): FileAction {
    const { store, keys } = this.#components
    const node = store.get('nodes', this.#nodeId)
    if (node === undefined) return 'keep'
    const isFileUnneeded =
      node.spec.Role === 'worker' || store.get('managerKeys', node.id) !== undefined
    if (keys.file.key !== undefined) return isFileUnneeded ? 'drop' : 'keep'
    return isFileUnneeded || features(store).managerKeys ? 'keep' : 'fetch'
  }

  #onRequest(from: string): Uint8Array {
    const { store, keys } = this.#components
    if (features(store).managerKeys) {
      throw new SwarmError('PERMISSION_DENIED', `node ${from} may not request the data key`)
    }
    const dataKey = keys.dataKey(store)
    if (dataKey !== undefined) return dataKey
    throw new SwarmError('UNAVAILABLE', `node ${this.#nodeId} does not hold the data key`)
  }

  async #pass(signal: AbortSignal): Promise<number> {
    const { keys, log } = this.#components
    if (this.#plan() === 'drop') await keys.file.remove()
    if (this.#plan() !== 'fetch') return Infinity
    const found = await this.#requestKey(signal)
    log.debug({ received: found !== undefined }, 'requested the data key')
    if (found !== undefined) await keys.file.write(found)
    return RETRY_MS
  }

  async #requestKey(signal: AbortSignal): Promise<Uint8Array | undefined> {
    const { store, mesh, log } = this.#components
    const managers = store.list('nodes').filter((node) => node.spec.Role === 'manager')
    for (const manager of managers) {
      if (manager.id === this.#nodeId) continue
      try {
        return await mesh.request(manager.id, DATA_KEY_METHOD, undefined, { signal })
      } catch (error) {
        signal.throwIfAborted()
        log.debug({ peer: manager.id, err: error }, 'manager did not provide the data key')
      }
    }
    return undefined
  }
}
