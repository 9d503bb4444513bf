/**
 * Implements autolock. While the swarm has `AutoLockManagers` set, a manager's node key is stored
 * on disk encrypted with the unlock key, which the operator holds. All other manager-only data is
 * sealed in the log and can only be decrypted with the node key. A worker's key is never locked, so
 * that it can start unattended.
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

/** The node key file and its current state. */
export interface LockedKey {
  readonly path: string
  readonly seed: Uint8Array
  /** The unlock key that currently encrypts the file. */
  readonly unlockKey: Uint8Array | undefined
}

/** Rewrites the key file when the autolock setting, the unlock key or this node's role changes. */
export class KeyLock {
  readonly #components: Components
  readonly #nodeId: string
  readonly #key: LockedKey
  readonly #unsubscribe: () => void
  readonly #task: LatestTask<Uint8Array | undefined>
  #current: Uint8Array | undefined
  /** The error of the last write, if it failed. The next commit retries it. */
  #failure: Error | undefined

  constructor(components: Components, key: LockedKey, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#key = key
    this.#current = key.unlockKey
    this.#task = new LatestTask(
      (unlockKey: Uint8Array | undefined) => this.#store(unlockKey),
      (error) => {
        components.log.error({ err: errorText(error) }, "could not lock or unlock this node's key")
        this.#current = undefined
        this.#failure = asStorageError("this node's key", error)
      },
    )
    this.#unsubscribe = components.store.onCommit(() => this.#reconcile())
    this.#reconcile()
  }

  /** The unlock key that encrypts the file, if any. */
  get unlockKey(): Uint8Array | undefined {
    return this.#current
  }

  /** Waits for the write that the last commit caused. @throws the error of that write */
  async untilStored(): Promise<void> {
    await this.#task.settled()
    if (this.#failure !== undefined) throw this.#failure
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    await this.#task.settled()
  }

  #reconcile(): void {
    const { store } = this.#components
    const node = store.get('nodes', this.#nodeId)
    const cluster = store.cluster()
    if (node === undefined || cluster === undefined) return
    const isLocked = cluster.spec.EncryptionConfig?.AutoLockManagers === true
    const desired = isLocked && node.spec.Role === 'manager' ? this.#unlockKey() : undefined
    if (desired === 'unknown' || isSame(desired, this.#current)) return
    this.#current = desired
    this.#task.request(desired)
  }

  /** Returns `unknown` if this manager has no data key yet. */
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
    this.#components.log.info({ locked: unlockKey !== undefined }, "rewrote this node's key file")
  }
}

function isSame(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  return Buffer.compare(left, right) === 0
}
