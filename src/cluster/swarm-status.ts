/** The state of this node's membership, as `cluster/` reports it to the API. */
import type { SwarmError } from '../base/errors.ts'

/** The state of `--unlock-tpm`. It is `unused` while the node key is not encrypted. */
export interface TpmStatus {
  readonly state: 'unused' | 'sealing' | 'sealed' | 'failed'
  /** Such as `sha256:0,7`, or empty. */
  readonly pcrs: string
  /** The reason for a failure, or a warning in the other states. */
  readonly problem?: string | undefined
}

/** This node's swarm membership. */
export interface SwarmStatus {
  readonly state: 'inactive' | 'pending' | 'active' | 'error' | 'locked'
  /** Empty when inactive. */
  readonly nodeId: string
  /** Host part of this node's advertised address; empty when inactive. */
  readonly nodeAddress: string
  /** True if this node is a manager. */
  readonly controlAvailable: boolean
  /** A human-readable error. Also set if the node was removed or is unknown to a restored swarm. */
  readonly error: string
  /**
   * In state `error`, the reason why this node is not participating in the swarm. The node's
   * replica is then stale and must not be shown.
   */
  readonly failure?: SwarmError | undefined
  /** In state `locked`, why the TPM or the key file did not unlock this manager. */
  readonly unlockObstacle?: string | undefined
  readonly tpm?: TpmStatus | undefined
  readonly remoteManagers: readonly { readonly nodeId: string; readonly address: string }[]
}
