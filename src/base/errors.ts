/**
 * Operational errors: everything that can go wrong without a bug. Callers compare `code`, never
 * messages. A message begins with its subject (`service "web": name is taken`). A table in
 * `src/http/status.ts` maps codes to HTTP statuses. The codes include those of raft-ts, whose
 * errors also count as instances of `SwarmError`.
 */
import { RAFT_ERROR_CODES, RaftError } from '../raft/base/errors.ts'
import { asStorageError, systemErrorCode } from '../raft/base/storage-error.ts'
import { isSchemaError, schemaErrorText } from './schema-issues.ts'

export { asStorageError, systemErrorCode }

/**
 * Describes when each code occurs and what to do about it. Add a code only if callers must react to
 * it differently.
 */
export const ERROR_CODES = {
  ...RAFT_ERROR_CODES,
  ALREADY_EXISTS: 'the name is taken; choose another or remove the old object',
  OUT_OF_SEQUENCE: 'the object changed since it was read; read it again and retry',
  PERMISSION_DENIED: 'the caller is not allowed to do this; use a node or user with the right role',
  UNAUTHENTICATED: 'authentication failed; use a valid join token',
  UNIMPLEMENTED:
    'this part of the API is not implemented; see docs/reference/docker-compatibility.md',
  NOT_SWARM_MEMBER: 'this node is not in a swarm; run `skein swarm init` or `skein swarm join`',
  ALREADY_SWARM_MEMBER: 'this node is already in a swarm; leave it first',
  NOT_MANAGER: 'this node is a worker; run the command on a manager',
  NO_LEADER: 'no leader, usually because too few managers are reachable; wait or restore them',
  STORAGE_CORRUPT: 'stored data is corrupt; see docs/guides/troubleshooting.md',
  NEWER_FORMAT:
    'the data was written by a newer release of Skein; install that release on this node',
  LOCKED: 'this manager is locked; run `skein swarm unlock`',
  RUNTIME_FAILED: 'the container runtime failed; see its message',
} as const

/** Stable identifier of an operational error. */
export type ErrorCode = keyof typeof ERROR_CODES

/** An operational error with a stable code. */
export class SwarmError extends RaftError<ErrorCode> {
  override readonly name: string = 'SwarmError'

  static override [Symbol.hasInstance](value: unknown): boolean {
    const target = this === SwarmError ? RaftError : this
    return Function.prototype[Symbol.hasInstance].call(target, value)
  }
}

/** Whether `error` is a {@link SwarmError}, optionally with one of the given codes. */
export function isSwarmError(error: unknown, ...codes: readonly ErrorCode[]): error is SwarmError {
  return error instanceof SwarmError && (codes.length === 0 || codes.includes(error.code))
}

/** Whether `error` is a system error with one of these codes, such as `ENOENT`. */
export function hasErrno(error: unknown, ...names: readonly string[]): boolean {
  return names.includes(systemErrorCode(error) ?? '')
}

/** Returns a rejection handler that turns these system errors into undefined. */
export function ignoreErrno(...names: readonly string[]): (error: unknown) => undefined {
  return (error) => {
    if (!hasErrno(error, ...names)) throw error
  }
}

/** Like {@link ignoreErrno}, for a {@link SwarmError}. Without codes, it ignores all of them. */
export function ignoreCode(...codes: readonly ErrorCode[]): (error: unknown) => undefined {
  return (error) => {
    if (!isSwarmError(error, ...codes)) throw error
  }
}

/** The synchronous counterpart of a promise's `catch`. */
export function catching<T, U>(action: () => T, onError: (error: unknown) => U): T | U {
  try {
    return action()
  } catch (error) {
    return onError(error)
  }
}

/** Whether `error` or one of its causes says that a disk is full. */
export function isDiskFullError(error: unknown): boolean {
  return isCausedBy(error, ['STORAGE_FULL', 'ENOSPC', 'EDQUOT'])
}

/** Whether `error` or one of its causes says that a disk is full, failing or read-only. */
export function isDiskError(error: unknown): boolean {
  return isDiskFullError(error) || isCausedBy(error, ['EIO', 'EROFS', 'LEVEL_IO_ERROR'])
}

function isCausedBy(error: unknown, codes: readonly string[]): boolean {
  return error instanceof Error && (hasErrno(error, ...codes) || isCausedBy(error.cause, codes))
}

export function invalidArgument(message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', message)
}

export function preconditionError(message: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', message)
}

/** Returns the message of an error, followed by its causes. zod's own message is a JSON dump. */
export function errorText(error: unknown): string {
  if (isSchemaError(error)) return schemaErrorText(error)
  if (error instanceof Event) return eventText(error)
  if (!(error instanceof Error)) return String(error)
  if (error.cause === undefined) return error.message
  const cause = errorText(error.cause)
  return error.message.includes(cause) ? error.message : `${error.message}: ${cause}`
}

/** libp2p rejects with the `close` event itself if a stream closes while it waits for another. */
function eventText(event: Event): string {
  if ('error' in event && event.error !== undefined) return errorText(event.error)
  return event.type === 'close' ? 'the connection closed' : `unexpected "${event.type}" event`
}
