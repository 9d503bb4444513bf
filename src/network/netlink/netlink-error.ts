/**
 * Netlink errors carry the errno name, the operation and the kernel's explanation, if it gave one
 * (`NETLINK_EXT_ACK`). Callers must compare `errno` or `code`, never the message.
 *
 * `ENOBUFS` is special: replies were lost, but every request was executed. The caller must read the
 * kernel's state again and work out what is left to do, instead of blindly retrying.
 */
import { constants } from 'node:os'
import { SwarmError, type ErrorCode } from '../../base/errors.ts'

/** Alternative names for errno values that have a preferred name. */
const ALIASES: ReadonlySet<string> = new Set(['ENOTSUP', 'EWOULDBLOCK'])

/** Linux errno values that Node has no name for. */
const EXTRA_ERRNOS: readonly (readonly [number, string])[] = [[85, 'ERESTART']]

const ERRNO_NAMES: ReadonlyMap<number, string> = new Map([
  ...EXTRA_ERRNOS,
  ...Object.entries(constants.errno)
    .filter(([name]) => !ALIASES.has(name))
    .map(([name, number]): [number, string] => [number, name]),
])

/** Returns an errno's name, such as `ESRCH` for 3, or `E<number>` if it has none. */
export function errnoName(errno: number): string {
  return ERRNO_NAMES.get(errno) ?? `E${errno}`
}

const ERROR_CODE_BY_ERRNO: Readonly<Record<string, ErrorCode>> = {
  EPERM: 'PERMISSION_DENIED',
  EACCES: 'PERMISSION_DENIED',
  ENOENT: 'NOT_FOUND',
  ESRCH: 'NOT_FOUND',
  ENODEV: 'NOT_FOUND',
  ENXIO: 'NOT_FOUND',
  EADDRNOTAVAIL: 'NOT_FOUND',
  EEXIST: 'ALREADY_EXISTS',
  EINVAL: 'INVALID_ARGUMENT',
  ERANGE: 'INVALID_ARGUMENT',
  EMSGSIZE: 'INVALID_ARGUMENT',
  EBUSY: 'FAILED_PRECONDITION',
  ENETDOWN: 'FAILED_PRECONDITION',
  ENETUNREACH: 'FAILED_PRECONDITION',
  EHOSTUNREACH: 'FAILED_PRECONDITION',
  EOPNOTSUPP: 'UNIMPLEMENTED',
  EPROTONOSUPPORT: 'UNIMPLEMENTED',
  EAFNOSUPPORT: 'UNIMPLEMENTED',
  EINTR: 'UNAVAILABLE',
  ERESTART: 'OUT_OF_SEQUENCE',
  ETIMEDOUT: 'TIMED_OUT',
  ENOBUFS: 'RESOURCE_EXHAUSTED',
  ENOMEM: 'RESOURCE_EXHAUSTED',
  ENOSPC: 'RESOURCE_EXHAUSTED',
  EOVERFLOW: 'RESOURCE_EXHAUSTED',
  ECANCELED: 'SHUTTING_DOWN',
  EBADF: 'SHUTTING_DOWN',
}

/** An error from the kernel or the addon. */
export class NetlinkError extends SwarmError {
  /** The errno name, for example `ESRCH`. */
  readonly errno: string
  /** The operation that failed. */
  readonly operation: string
  /** The kernel's own explanation, if it gave one. */
  readonly detail: string | undefined

  constructor(errno: string, operation: string, detail?: string, cause?: unknown) {
    const text = detail === undefined ? errno : `${errno} (${detail})`
    super(
      ERROR_CODE_BY_ERRNO[errno] ?? 'INTERNAL',
      `${operation}: ${text}`,
      cause === undefined ? {} : { cause },
    )
    this.errno = errno
    this.operation = operation
    this.detail = detail
  }
}

/** Whether `error` is a {@link NetlinkError} and, if `errnos` are given, has one of them. */
export function isNetlinkError(
  error: unknown,
  ...errnos: readonly string[]
): error is NetlinkError {
  return error instanceof NetlinkError && (errnos.length === 0 || errnos.includes(error.errno))
}

/** Creates the error for malformed bytes or an unexpected message. */
export function malformed(detail: string): NetlinkError {
  return new NetlinkError('EBADMSG', 'decode netlink', detail)
}

/** Converts an addon error to a {@link NetlinkError}. Other values are returned unchanged. */
export function fromNative(error: unknown, operation: string): unknown {
  if (!(error instanceof Error) || !('errno' in error)) return error
  return new NetlinkError(errnoName(Number(error.errno)), operation, undefined, error)
}
