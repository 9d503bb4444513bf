/** The dependencies and options of `Swarm`. */
import type { EventSink } from '../base/event-log.ts'
import type { NodeAddresses } from './discovery/advertise.ts'
import type { StartComponents } from './join/start.ts'
import type { SwarmMember } from './member.ts'
import type { AttachedServices } from './swarm-state.ts'

export interface SwarmComponents<A extends AttachedServices> extends StartComponents {
  readonly events?: EventSink
  readonly attach: (member: SwarmMember, addresses: NodeAddresses) => Promise<A>
  /** Removes all of this node's tasks when it abandons a membership that could not be resumed. */
  readonly abandonTasks: (nodeId: string) => Promise<void>
  /** Whether the host is shutting down. Never rejects. */
  readonly isHostStopping: () => Promise<boolean>
  /** Checks for free disk space before a membership is resumed. @throws STORAGE_FULL */
  readonly assertSpace: () => Promise<void>
}

export interface SwarmOptions {
  readonly dataDirectory: string
  /** The daemon's `--listen-addr` and `--advertise-addr`. */
  readonly listenAddress: string
  readonly advertiseAddress: string
  /** A file that contains the unlock key. While it is missing, each retry checks for it again. */
  readonly unlockKeyFile?: string | undefined
}
