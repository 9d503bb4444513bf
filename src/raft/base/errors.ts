/**
 * Operational errors: failures that are not bugs. Callers compare `code`, never the message. Every
 * message starts with its subject (`server b is not a voter`).
 */

/**
 * The error codes, each with its cause and remedy. Add a code only if callers would handle it
 * differently from the existing ones.
 */
export const RAFT_ERROR_CODES = {
  INVALID_ARGUMENT: 'the input is malformed or out of range; correct it',
  NOT_FOUND: 'the named object does not exist; check the name',
  FAILED_PRECONDITION: 'the state of the object forbids this; change that first',
  UNAVAILABLE: 'a needed peer or component cannot be reached now; repeat later',
  NOT_LEADER: 'this node does not lead; ask the leader',
  TIMED_OUT:
    'no answer within the time; a write may still take effect, repeat it with the same request id',
  ABORTED: 'the caller withdrew the call',
  RESOURCE_EXHAUSTED: 'a named limit is reached; free something or raise the limit',
  STORAGE_FULL: 'the disk is full; free space',
  STORAGE_CORRUPT: 'durable data is damaged; replace this member by one with a new id',
  SHUTTING_DOWN: 'the component stops; ask another node',
  INTERNAL: 'an error that has no better code; its cause follows',
} as const

/** Stable identifier of an operational error. */
export type RaftErrorCode = keyof typeof RAFT_ERROR_CODES

interface RaftErrorOptions {
  readonly cause?: unknown
  readonly leader?: LeaderAddress | undefined
}

/** Identifies the leader, so that the caller can retry there. */
export interface LeaderAddress {
  readonly id: string
  readonly address: string
}

/** An operational error with a stable code. Programs that embed the library may add codes. */
export class RaftError<Code extends string = RaftErrorCode> extends Error {
  override readonly name: string = 'RaftError'
  readonly code: Code
  /** The current leader. Set on NOT_LEADER errors if this member knows it. */
  declare readonly leader?: LeaderAddress

  constructor(code: NoInfer<Code>, message: string, options: RaftErrorOptions = {}) {
    super(message, options)
    this.code = code
    if (options.leader !== undefined) this.leader = options.leader
  }
}

/** Reports whether `error` is a {@link RaftError} and, if `code` is given, has that code. */
export function isRaftError(error: unknown, code?: RaftErrorCode): error is RaftError {
  return error instanceof RaftError && (code === undefined || error.code === code)
}

/**
 * Returns the message of any thrown value, followed by its causes, separated by `: `. A cause that
 * the message already quotes is not repeated.
 */
export function errorText(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  if (error.cause === undefined) return error.message
  const cause = errorText(error.cause)
  return error.message.includes(cause) ? error.message : `${error.message}: ${cause}`
}
