/**
 * Implements autolock. While the swarm has `AutoLockManagers` set, a manager's node key is stored
 * on disk encrypted with the unlock key, which the operator holds. All other manager-only data is
 * sealed in the log and can only be decrypted with the node key. A worker's key is never locked, so
 * that it can start unattended.
 */
import { isSwarmError, asStorageError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { storeNodeKey } from '../../identity/node-key.ts'
import { features } from '../../store/features.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { StoreView } from '../../store/view.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import type { TpmUnlock } from '../tpm/tpm-unlock.ts'
import type { ClusterKeys } from './cluster-keys.ts'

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
  readonly #writes = new SerialQueue()
  /** The unlock key that encrypts the file on disk. */
  #currentUnlockKey: Uint8Array | undefined
  /** The outcome of the last attempt. After a failure, the file may hold either version. */
  #status: 'unchecked' | 'stored' | 'failed' = 'unchecked'

  constructor(components: Components, key: NodeKeyFileState, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#key = key
    this.#currentUnlockKey = key.unlockKey
  }

  readonly loop: Loop = {
    name: 'autolock',
    runsOn: 'all',
    isCore: true,
    // In older formats, the data key arrives without a change to the store.
    wakesOn: ({ table, id }) =>
      table === 'cluster' || id === this.#nodeId || !features(this.#components.store).managerKeys,
    load: () => ({ pass: () => this.untilStored(), stop: () => this.#stop() }),
  }

  /** The unlock key that encrypts the file, if any. */
  get unlockKey(): Uint8Array | undefined {
    return this.#currentUnlockKey
  }

  /** Waits until the key file reflects the last commit. @throws the write's error if it failed */
  untilStored(): Promise<void> {
    return this.#writes.run(() => this.#reconcile())
  }

  /** The operator may have only the newest unlock key, so a pending change is still written. */
  async #stop(): Promise<void> {
    try {
      await this.untilStored()
    } finally {
      await this.#components.tpm?.suspend()
    }
  }

  async #reconcile(): Promise<void> {
    const { store } = this.#components
    const node = store.get('nodes', this.#nodeId)
    const cluster = store.cluster()
    if (node === undefined || cluster === undefined) return
    const isAutolockOn = cluster.spec.EncryptionConfig?.AutoLockManagers === true
    const desired =
      isAutolockOn && node.spec.Role === 'manager' ? this.#swarmUnlockKey() : undefined
    if (desired === 'unknown') return
    if (this.#status === 'stored' && isSameKey(desired, this.#currentUnlockKey)) return
    try {
      await this.#apply(desired)
      this.#status = 'stored'
    } catch (error) {
      this.#status = 'failed'
      throw asStorageError("this node's key", error)
    }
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
    if (this.#status !== 'failed' && isSameKey(unlockKey, this.#currentUnlockKey)) return
    // Otherwise, after a power cut, the replica could come back without this change. The node would
    // then restore the previous unlock key, or store its own key in clear text again.
    await this.#components.raft.flushCommit()
    const { path, seed } = this.#key
    await storeNodeKey(this.#components, { path, unlockKey }, seed)
    this.#currentUnlockKey = unlockKey
    this.#components.log.info({ locked: unlockKey !== undefined }, "rewrote this node's key file")
  }
}

function isSameKey(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  return Buffer.compare(left, right) === 0
}
