/**
 * Operating errors: everything that can go wrong without a bug. Callers compare `code`, never
 * texts. A message begins with its subject (`service "web": name is taken`). One table maps codes
 * to HTTP status and exit code, at the edge (`src/api/http/status.ts`). The codes of raft-ts are
 * among them, and what it throws is a `SwarmError`, too.
 */
import { RAFT_ERROR_CODES, RaftError } from '../raft/base/errors.ts'

export { errorText } from '../raft/base/errors.ts'

/**
 * Each code: when it happens, and what the caller does. A new one only where a caller reacts
 * differently.
 */
export const ERROR_CODES = {
  ...RAFT_ERROR_CODES,
  ALREADY_EXISTS: 'the name is taken; choose another or remove the old object',
  OUT_OF_SEQUENCE: 'the object changed since it was read; read it again and repeat',
  PERMISSION_DENIED: 'the caller may not do this; ask a member with the right role',
  UNAUTHENTICATED: 'the proof of identity or token failed; use a valid join token',
  UNIMPLEMENTED: 'this part of the API is not built; see the status table in the README',
  NOT_SWARM_MEMBER: 'this node is in no swarm; run `skein swarm init` or `skein swarm join`',
  ALREADY_SWARM_MEMBER: 'this node is in a swarm already; leave it first',
  NOT_MANAGER: 'this node is a worker; run the command on a manager',
  NO_LEADER: 'no leader, usually because too few managers are reachable; wait or restore them',
  STORAGE_CORRUPT: 'durable data is damaged; follow docs/guides/troubleshooting.md',
  NEWER_FORMAT: 'a newer release of Skein wrote this; install that release on this node',
  LOCKED: 'keys of this manager are locked; run `skein swarm unlock`',
  RUNTIME_FAILED: 'the container runtime refused; its message follows',
} as const

/** Stable identifier of an operating error. */
export type ErrorCode = keyof typeof ERROR_CODES

/** An operating error with a stable code. */
export class SwarmError extends RaftError<ErrorCode> {
  override readonly name: string = 'SwarmError'

  static override [Symbol.hasInstance](value: unknown): boolean {
    const asked = this === SwarmError ? RaftError : this
    return Function.prototype[Symbol.hasInstance].call(asked, value)
  }
}

/** Whether `error` is a {@link SwarmError}, with the given code if one is named. */
export function isSwarmError(error: unknown, code?: ErrorCode): error is SwarmError {
  return error instanceof SwarmError && (code === undefined || error.code === code)
}
