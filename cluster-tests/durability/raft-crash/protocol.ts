/** The protocol between the crash test's client and servers: one JSON message per line. */

/** Number of keys. Values are unique numbers, and the key of a value is `value % KEYS`. */
export const KEYS = 61

/** A server process. Its name is never reused after it is removed. */
export interface Peer {
  readonly name: string
  /** `host:port` of its transport. */
  readonly address: string
}

/** A membership change. */
export type MembershipChange = 'addLearner' | 'addVoter' | 'removeServer'

/** A request, without the ID that its response echoes. */
export type Request =
  /** Appends `value` to the ledger. The command is padded to `sizeBytes`. */
  | { readonly type: 'write'; readonly value: number; readonly sizeBytes: number }
  /** A linearizable read of the latest value of `key`. */
  | { readonly type: 'read'; readonly key: number }
  /** A linearizable read of all values from position `from`. */
  | { readonly type: 'tail'; readonly from: number }
  /** Reads this member's local state, which may be stale. */
  | { readonly type: 'status' }
  | { readonly type: 'transfer' }
  /** A linearizable read of the membership. */
  | { readonly type: 'configuration' }
  /** Makes `peer` a learner or a voter, or removes it. */
  | { readonly type: 'change'; readonly change: MembershipChange; readonly peer: Peer }
  /** Partitions this member from the others, or heals the partition. */
  | { readonly type: 'partition'; readonly isPartitioned: boolean }

/** A member's local state. */
export interface MemberStatus {
  readonly type: 'status'
  readonly role: string
  readonly term: number
  /** Number of values in the ledger, and a checksum over them. */
  readonly length: number
  readonly digest: number
  readonly snapshotIndex: number
}

/** A response, without its request ID. */
export type Reply =
  | { readonly type: 'written'; readonly position: number; readonly term: number }
  /** `last` is 0 if the key has no value. `length` is the ledger's length at that moment. */
  | { readonly type: 'value'; readonly length: number; readonly last: number }
  | { readonly type: 'tail'; readonly values: readonly number[]; readonly digest: number }
  | { readonly type: 'done' }
  /** The names of the voters and learners. */
  | {
      readonly type: 'configuration'
      readonly voters: readonly string[]
      readonly learners: readonly string[]
    }
  | MemberStatus
  /** `leader` is the leader's name, or empty if it is unknown. */
  | { readonly type: 'failed'; readonly code: string; readonly leader: string }

/** A request or response with its ID. */
export type Numbered<T> = T & { readonly id: number }

/** The settings that a server process receives as its first argument. */
export interface ServerSettings {
  readonly self: Peer
  /** The current members according to the test, including this one. */
  readonly peers: readonly Peer[]
  readonly host: string
  readonly clientPort: number
  readonly directory: string
  readonly log: 'level' | 'file'
  readonly transport: 'tcp' | 'mesh'
  /** Whether to write an initial configuration that contains all of `peers` before starting. */
  readonly bootstrap: boolean
}

/**
 * Calls `onLine` with each complete line of a stream, parsed as JSON. The input is trusted, because
 * it comes from the test itself.
 */
export function lineParser<T>(onLine: (value: T) => void): (chunk: Buffer) => void {
  const decoder = new TextDecoder()
  let partialLine = ''
  return (chunk) => {
    const lines = (partialLine + decoder.decode(chunk, { stream: true })).split('\n')
    partialLine = lines.pop() ?? ''
    for (const line of lines) onLine(JSON.parse(line) as T)
  }
}

export function toLine(value: Numbered<Request> | Numbered<Reply>): string {
  return `${JSON.stringify(value)}\n`
}
