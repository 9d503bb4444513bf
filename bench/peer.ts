/** The interface between the benchmarks and a peer, which is an orchestrator being measured. */
import type { EngineClient } from '../cluster-tests/harness/peers/engine-client.ts'

export type PeerName = 'skein' | 'docker'

/** A single-manager orchestrator that the benchmark runs in a dedicated directory. */
export interface Peer {
  readonly name: PeerName
  /** Contains all of the peer's files. This path appears in the command lines of its processes. */
  readonly directory: string
  readonly client: EngineClient
  /** The process ID of the daemon. */
  readonly pid: () => number
  /** Time from the daemon's most recent start until its API responded. */
  readonly startupMs: () => number
  /** Stops the daemon, waits for it to exit, and starts it again with the same data. */
  restart(): Promise<void>
  /** Stops everything and deletes the directory. */
  stop(): Promise<void>
}
