/** The errors of a request: the daemon's own, and those of the connection to it. */
import { indentedMessage } from '../base/printable.ts'

/** An error response from the daemon. */
export class ApiError extends Error {
  override readonly name = 'ApiError'
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

/** Returns a rejection handler that ignores these statuses, or all of them if none is given. */
export function ignoreStatus(...statuses: readonly number[]): (error: unknown) => undefined {
  return (error) => {
    if (!(error instanceof ApiError)) throw error
    if (statuses.length > 0 && !statuses.includes(error.status)) throw error
  }
}

/** The daemon cannot be reached. */
export class ConnectionError extends Error {
  override readonly name = 'ConnectionError'
}

export interface RequestLine {
  readonly method: string
  readonly path: string
}

interface Attempt {
  readonly host: string
  /** Whether the daemon has answered before, which proves that the SSH login worked. */
  readonly hasResponded: boolean
  readonly request: RequestLine | undefined
}

/** Routes that use POST only because they take a body. */
const READING_POST = /^\/skein\/(?:dry-run|validate|.+\/(?:check|plan|list))$/

/** Routes whose changes appear in the audit log. */
const AUDITED = /^\/(?:services|nodes|secrets|configs|skein\/(?:services|secrets|configs|policy))\b/

/** Whether a request changes nothing, so that it is safe to send again. */
export function isRead({ method, path }: RequestLine): boolean {
  return method === 'GET' || method === 'HEAD' || (method === 'POST' && READING_POST.test(path))
}

/** Whether nothing listens on the daemon's socket. */
export function isDaemonAbsent({ code }: NodeJS.ErrnoException): boolean {
  return code === 'ENOENT' || code === 'ECONNREFUSED'
}

export function connectionErrorText(error: NodeJS.ErrnoException, attempt: Attempt): string {
  const { host, hasResponded, request } = attempt
  if (error.code === 'EACCES') {
    return (
      `permission denied while trying to connect to the Skein daemon at ${host}: ` +
      'you must be root or a member of the group that owns the socket'
    )
  }
  if (isDaemonAbsent(error)) {
    const advice =
      process.platform === 'linux'
        ? 'Is it running? (start it with `skein daemon`, or specify its socket with --host)'
        : 'The daemon runs only on Linux, so this computer must connect to one over SSH.'
    return `Cannot connect to the Skein daemon at ${host}. ${advice}`
  }
  const isSsh = host.startsWith('ssh:')
  // A failed SSH login also resets the connection.
  if (isSsh ? hasResponded : error.code === 'ECONNRESET') {
    const otherCause = isSsh ? 'the link failed' : 'it lost contact with another node'
    return (
      `lost the connection to ${host} before the command finished: ` +
      `the daemon stopped, or ${otherCause}${unknownOutcome('The', request)}`
    )
  }
  const advice = isSsh
    ? '. Check that `skein system dial-stdio` works on that host; see the ssh output above' +
      unknownOutcome('If the daemon was reached, the', request)
    : ''
  return `error during connect to ${host}: ${error.message}${advice}`
}

export function unknownOutcome(opening: string, request: RequestLine | undefined): string {
  if (request === undefined || isRead(request)) return ''
  const check = AUDITED.test(request.path) ? 'Look for it in "skein audit"' : 'Check its result'
  return (
    `\n${opening} request may have taken effect, so it was not sent again. ` +
    `${check} before you repeat the command.`
  )
}

export function apiError(status: number, body: string): ApiError {
  // The daemon keeps Docker's exact wording for these errors, because other clients match on it.
  const message = errorMessage(body, status).replaceAll('"docker swarm ', '"skein swarm ')
  return new ApiError(status, indentedMessage(message))
}

function errorMessage(text: string, status: number): string {
  try {
    const body: unknown = JSON.parse(text)
    if (typeof body === 'object' && body !== null && 'message' in body) return String(body.message)
  } catch {
    // The body is not JSON, so fall back to the raw text.
  }
  return text.trim() === '' ? `status ${status} without a message` : text.trim()
}
