/**
 * The single mapping from error codes to HTTP statuses. It follows Docker where Docker has a
 * specific status ("not a manager", "already a member" and "locked" are all 503). Where Docker
 * returns a plain 500, Skein is more precise: a stale version is 409 and a missing leader is 503.
 *
 * Source: moby `daemon/cluster/errors.go`; `npm run compare`: 003, 208, 223, 282, 605-614.
 */
import { isSwarmError, errorText, type ErrorCode } from '../base/errors.ts'

export const HTTP_STATUS: Readonly<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: 400,
  NOT_FOUND: 404,
  ALREADY_EXISTS: 409,
  OUT_OF_SEQUENCE: 409,
  FAILED_PRECONDITION: 400,
  PERMISSION_DENIED: 403,
  UNAUTHENTICATED: 400,
  UNIMPLEMENTED: 501,
  UNAVAILABLE: 503,
  NOT_SWARM_MEMBER: 503,
  ALREADY_SWARM_MEMBER: 503,
  NOT_MANAGER: 503,
  NO_LEADER: 503,
  NOT_LEADER: 503,
  TIMED_OUT: 504,
  ABORTED: 503,
  RESOURCE_EXHAUSTED: 503,
  STORAGE_FULL: 507,
  STORAGE_CORRUPT: 500,
  NEWER_FORMAT: 503,
  LOCKED: 503,
  RUNTIME_FAILED: 500,
  SHUTTING_DOWN: 503,
  INTERNAL: 500,
}

/** Docker's error for a manager that is waiting for its unlock key. */
const LOCKED_TEXT =
  'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm ' +
  'unlock" to unlock it.'

/** Describes a locked manager, with the reason why it could not unlock itself. */
export function lockedText(obstacle: string | undefined): string {
  return obstacle === undefined ? LOCKED_TEXT : `${LOCKED_TEXT} (${obstacle})`
}

/**
 * Docker's messages for errors that clients recognise by text. Other errors keep Skein's message.
 */
const DOCKER_TEXT: Partial<Record<ErrorCode, string>> = {
  ALREADY_SWARM_MEMBER:
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
  NOT_SWARM_MEMBER: 'This node is not part of a swarm',
  NO_LEADER:
    "The swarm does not have a leader. It's possible that too few managers are online. " +
    'Make sure more than half of the managers are online.',
  OUT_OF_SEQUENCE: 'update out of sequence',
  LOCKED: LOCKED_TEXT,
}

/** Docker's error for a manager command on a node outside a swarm. */
export const NOT_IN_SWARM_TEXT =
  'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect ' +
  'this node to swarm and try again.'

/** Docker's error for a manager command on a worker. */
export const WORKER_TEXT =
  "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. " +
  'Please run this command on a manager node or promote the current node to a manager.'

/** Returns the HTTP status and the message to send to the client for an error. */
export function toHttpError(error: unknown): { readonly status: number; readonly message: string } {
  if (!isSwarmError(error)) return { status: 500, message: errorText(error) }
  return {
    status: HTTP_STATUS[error.code],
    message: DOCKER_TEXT[error.code] ?? errorText(error),
  }
}
