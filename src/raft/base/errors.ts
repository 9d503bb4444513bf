/**
 * Operating errors: everything that can go wrong without a bug. Callers compare `code`, never
 * texts. A message begins with its subject (`server b: is no voter`).
 */

/**
 * Each code: when it happens, and what the caller does. A new one only where a caller reacts
 * differently.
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

/** Stable identifier of an operating error. */
export type RaftErrorCode = keyof typeof RAFT_ERROR_CODES

/** Options of a new error. */
interface RaftErrorOptions {
  readonly cause?: unknown
  readonly leader?: LeaderAddress | undefined
}

/** Whom to ask instead. */
export interface LeaderAddress {
  readonly id: string
  readonly address: string
}

/** An operating error with a stable code. Programs that embed the library may add codes. */
export class RaftError<Code extends string = RaftErrorCode> extends Error {
  override readonly name: string = 'RaftError'
  readonly code: Code
  /** With NOT_LEADER: who leads, if this member knows. */
  declare readonly leader?: LeaderAddress

  constructor(code: NoInfer<Code>, message: string, options: RaftErrorOptions = {}) {
    super(message, options)
    this.code = code
    if (options.leader !== undefined) this.leader = options.leader
  }
}

/** Whether `error` is a {@link RaftError}, with the given code if one is named. */
export function isRaftError(error: unknown, code?: RaftErrorCode): error is RaftError {
  return error instanceof RaftError && (code === undefined || error.code === code)
}

/** The text of any thrown value, causes joined by `: `. */
export function errorText(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  if (error.cause === undefined) return error.message
  return `${error.message}: ${errorText(error.cause)}`
}
