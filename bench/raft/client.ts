/** The client interface that the load generator uses for both etcd and raft-ts. */

/** The outcome of a request. */
export interface Reply {
  readonly ok: boolean
  /** The server is not the leader, so the request had no effect. */
  readonly notLeader?: boolean
  /** Index of the leader, if the server knows it. */
  readonly leader?: number | undefined
  readonly content?: Buffer
}

/** One connection; requests may overlap. */
export interface Client {
  put(key: Uint8Array, value: Uint8Array, done: (reply: Reply) => void): void
  /** A linearizable read. */
  get(key: Uint8Array, done: (reply: Reply) => void): void
  close(): void
}
