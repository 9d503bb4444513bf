/**
 * Implements autolock. While the swarm has `AutoLockManagers` set, a manager's node key is stored
 * on disk encrypted with the unlock key, which the operator holds. All other manager-only data is
 * sealed in the log and can only be decrypted with the node key. A worker's key is never locked, so
 * that it can start unattended.
 */
import { isSwarmError, asStorageError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { storeNodeKey } from '../../identity/node-key.ts'
import type { StoreView } from '../../store/view.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import type { TpmUnlock } from '../tpm/tpm-unlock.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import { LatestTask } from '../../base/latest-task.ts'

interface Components {
  readonly store: StoreView
  readonly raft: Pick<SwarmRaft, 'flushCommit'>
  readonly keys: Pick<ClusterKeys, 'secrets'>
  readonly random: Random
  readonly log: Logger
  readonly tpm?: TpmUnlock | undefined
}

/** The node key file and its current state. */
export interface NodeKeyFileState {
  readonly path: string
  readonly seed: Uint8Array
  /** The unlock key that currently encrypts the file. */
  readonly unlockKey: Uint8Array | undefined
}

/** Rewrites the key file when the autolock setting, the unlock key or this node's role changes. */
export class KeyLock {
  readonly #components: Components
  readonly #nodeId: string
  readonly #key: NodeKeyFileState
  readonly #unsubscribe: () => void
  readonly #writeTask: LatestTask<Uint8Array | undefined>
  /** The unlock key that encrypts the file on disk. */
  #currentUnlockKey: Uint8Array | undefined
  /** The unlock key of the last request. `unknown` before the first one, and after a failure. */
  #requested: Uint8Array | 'unknown' | undefined = 'unknown'
  /** The error from the last write, if it failed. The write is retried on the next commit. */
  #failure: Error | undefined

  constructor(components: Components, key: NodeKeyFileState, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#key = key
    this.#currentUnlockKey = key.unlockKey
    this.#writeTask = new LatestTask(
      (unlockKey: Uint8Array | undefined) => this.#apply(unlockKey),
      (error) => {
        components.log.error({ err: error }, "could not lock or unlock this node's key")
        this.#requested = 'unknown'
        this.#failure = asStorageError("this node's key", error)
      },
    )
    this.#unsubscribe = components.store.onCommit(() => this.#reconcile())
    this.#reconcile()
  }

  /** The unlock key that encrypts the file, if any. */
  get unlockKey(): Uint8Array | undefined {
    return this.#currentUnlockKey
  }

  /** Waits until the key file reflects the last commit. @throws the write's error if it failed */
  async untilStored(): Promise<void> {
    await this.#writeTask.settled()
    if (this.#failure !== undefined) throw this.#failure
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    await this.#writeTask.settled()
    await this.#components.tpm?.suspend()
  }

  #reconcile(): void {
    const { store } = this.#components
    const node = store.get('nodes', this.#nodeId)
    const cluster = store.cluster()
    if (node === undefined || cluster === undefined) return
    const isAutolockOn = cluster.spec.EncryptionConfig?.AutoLockManagers === true
    const desired =
      isAutolockOn && node.spec.Role === 'manager' ? this.#swarmUnlockKey() : undefined
    if (desired === 'unknown') return
    if (this.#requested !== 'unknown' && isSameKey(desired, this.#requested)) return
    this.#requested = desired
    this.#writeTask.request(desired)
  }

  /** Returns the swarm's unlock key, or `unknown` if this manager has no data key yet. */
  #swarmUnlockKey(): Uint8Array | 'unknown' | undefined {
    const { keys, store } = this.#components
    try {
      return keys.secrets(store).unlockKey
    } catch (error) {
      if (isSwarmError(error, 'NOT_MANAGER')) return 'unknown'
      throw error
    }
  }

  async #apply(unlockKey: Uint8Array | undefined): Promise<void> {
    const { tpm } = this.#components
    const write = (): Promise<void> => this.#writeKeyFile(unlockKey)
    if (tpm === undefined) await write()
    else await tpm.change({ from: this.#currentUnlockKey, to: unlockKey }, write)
  }

  async #writeKeyFile(unlockKey: Uint8Array | undefined): Promise<void> {
    if (this.#failure === undefined && isSameKey(unlockKey, this.#currentUnlockKey)) return
    // Otherwise, after a power cut, the replica could come back without this change. The node would
    // then restore the previous unlock key, or store its own key in clear text again.
    await this.#components.raft.flushCommit()
    const { path, seed } = this.#key
    await storeNodeKey(this.#components, { path, unlockKey }, seed)
    this.#currentUnlockKey = unlockKey
    this.#failure = undefined
    this.#components.log.info({ locked: unlockKey !== undefined }, "rewrote this node's key file")
  }
}

function isSameKey(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  return Buffer.compare(left, right) === 0
}
