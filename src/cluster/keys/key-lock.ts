/**
 * Locks a manager's disk: while the swarm has `AutoLockManagers`, the node's key lies there sealed
 * under the unlock key, which people hold. Everything else that only managers may read is sealed in
 * the log and opens with the node's key. A worker's key stays open: its machine starts alone.
 */
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { asStorageError } from '../../base/storage-error.ts'
import { storeNodeKey } from '../../identity/node-key.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import { LatestTask } from '../../base/latest-task.ts'

interface Components {
  readonly store: StoreView
  readonly keys: Pick<ClusterKeys, 'secrets'>
  readonly random: Random
  readonly log: Logger
}

/** The key's file as it is. */
export interface LockedKey {
  readonly path: string
  readonly seed: Uint8Array
  /** What it is sealed under now. */
  readonly unlockKey: Uint8Array | undefined
}

/** Follows the swarm's setting, its unlock key and this node's role. */
export class KeyLock {
  readonly #components: Components
  readonly #nodeId: string
  readonly #key: LockedKey
  readonly #undo: () => void
  readonly #task: LatestTask<Uint8Array | undefined>
  #present: Uint8Array | undefined
  /** Why the last write failed; the next commit tries again. */
  #failure: Error | undefined

  constructor(components: Components, key: LockedKey, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#key = key
    this.#present = key.unlockKey
    this.#task = new LatestTask(
      (unlockKey: Uint8Array | undefined) => this.#store(unlockKey),
      (error) => {
        components.log.error({ err: errorText(error) }, "could not lock or unlock this node's key")
        this.#present = undefined
        this.#failure = asStorageError("this node's key", error)
      },
    )
    this.#undo = components.store.onCommit(() => this.#follow())
    this.#follow()
  }

  /** What the file is sealed under. */
  get unlockKey(): Uint8Array | undefined {
    return this.#present
  }

  /** Waits for the write that the last commit caused. @throws the error of that write */
  async untilStored(): Promise<void> {
    await this.#task.settled()
    if (this.#failure !== undefined) throw this.#failure
  }

  async stop(): Promise<void> {
    this.#undo()
    await this.#task.settled()
  }

  #follow(): void {
    const { store } = this.#components
    const node = store.get('nodes', this.#nodeId)
    const cluster = store.cluster()
    if (node === undefined || cluster === undefined) return
    const isLocked = cluster.spec.EncryptionConfig?.AutoLockManagers === true
    const wanted = isLocked && node.spec.Role === 'manager' ? this.#unlockKey() : undefined
    if (wanted === 'unknown' || isSame(wanted, this.#present)) return
    this.#present = wanted
    this.#task.request(wanted)
  }

  /** `unknown`: this manager has no data key yet. */
  #unlockKey(): Uint8Array | 'unknown' | undefined {
    const { keys, store } = this.#components
    try {
      return keys.secrets(store).unlockKey
    } catch (error) {
      if (isSwarmError(error, 'NOT_MANAGER')) return 'unknown'
      throw error
    }
  }

  async #store(unlockKey: Uint8Array | undefined): Promise<void> {
    const { path, seed } = this.#key
    await storeNodeKey(this.#components, { path, unlockKey }, seed)
    this.#failure = undefined
    this.#components.log.info(
      { locked: unlockKey !== undefined },
      "this node's key was stored anew",
    )
  }
}

function isSame(one: Uint8Array | undefined, other: Uint8Array | undefined): boolean {
  if (one === undefined || other === undefined) return one === other
  return Buffer.compare(one, other) === 0
}
