/**
 * Turns registry failures into errors that say what happened, why and what to do. Those that are
 * worth retrying become a `TransientError`.
 */
import * as z from 'zod'
import { SwarmError, errorText, systemErrorCode } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import { NOT_ON_ANY_NODE, OFFLINE_ADVICE } from '../../formats/missing-image.ts'
import { HUB_HOST } from './endpoints.ts'
import { TransientError } from './retry.ts'
import { CERTS_DIRECTORY } from './transport/fetcher.ts'
import { ProxyError } from './transport/proxy-error.ts'

/** Maximum length of a registry's own error text within a message. */
const DETAIL_LENGTH_MAX = 300
/** Server errors that mean "not supported" and do not go away. */
const PERMANENT_SERVER_ERRORS = new Set([501, 505])
/** Errors of a connection that had been established. */
const BROKEN_CONNECTION = /^(ECONNRESET|EPIPE)$/
const NO_TLS = /WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG|EPROTO/

const errorsSchema = z.object({
  errors: z.array(z.object({ code: z.string().optional(), message: z.string().nullish() })).min(1),
})

/** The registry and image that an error is about. */
interface ErrorContext {
  /** Prefix for the message, such as `image "web:1"`. */
  readonly subject: string
  readonly host: string
}

interface FailedResponse {
  readonly status: number
  readonly body: string
  /** The delay that `Retry-After` asks for, or 0. */
  readonly retryAfterMs: number
}

/** There is no network path to a registry, as opposed to a registry that refuses or is broken. */
export class UnreachableError extends SwarmError {
  readonly #subject: string
  readonly #problem: string

  constructor(subject: string, problem: string) {
    super('UNAVAILABLE', `${subject}: ${problem}`)
    this.#subject = subject
    this.#problem = problem
  }

  /** Returns the error for a user who needs an image, unlike one who pushes or logs in. */
  forImage({ isOnNoNode }: { readonly isOnNoNode: boolean }): SwarmError {
    const problem = isOnNoNode ? `${NOT_ON_ANY_NODE}, and ${this.#problem}` : this.#problem
    return new SwarmError(this.code, `${this.#subject}: ${problem}; ${OFFLINE_ADVICE}`)
  }
}

/** Returns the error for a non-2xx response. */
export function responseError(
  { subject, host }: ErrorContext,
  { status, body, retryAfterMs }: FailedResponse,
): SwarmError {
  const suffix = detailSuffix(body)
  const prefix = `${subject}: ${host}`
  if (status === 401 || status === 403) {
    const login = host === HUB_HOST ? 'skein login' : `skein login ${host}`
    const message = `${prefix} denied access${suffix}; log in with: ${login} (or docker login)`
    return new SwarmError('PERMISSION_DENIED', message)
  }
  if (status === 404) {
    const message = `${prefix} does not have this image${suffix}; check the name and tag`
    return new SwarmError('NOT_FOUND', message)
  }
  const when = retryAfterMs === 0 ? 'later' : `in ${Math.ceil(retryAfterMs / 1_000)} seconds`
  if (status === 429) {
    const advice = `try again ${when}, log in for a higher limit, or use --registry-mirror`
    const message = `${prefix} is rate limiting requests${suffix}; ${advice}`
    return new TransientError(message, retryAfterMs)
  }
  if (status === 408 || (status >= 500 && !PERMANENT_SERVER_ERRORS.has(status))) {
    const message = `${prefix} is unavailable: status ${status}${suffix}; try again ${when}`
    return new TransientError(message, retryAfterMs)
  }
  return new SwarmError('UNAVAILABLE', `${prefix} returned status ${status}${suffix}`)
}

/** Like {@link responseError}, for a login, which concerns no image. */
export function loginError(context: ErrorContext, response: FailedResponse): SwarmError {
  const error = responseError(context, response)
  const prefix = `${context.subject}: ${context.host}`
  if (error.code === 'PERMISSION_DENIED') {
    const problem = `${prefix} denied access${detailSuffix(response.body)}`
    return new SwarmError(error.code, `${problem}; check the user name and password`)
  }
  if (error.code !== 'NOT_FOUND') return error
  const problem = `${prefix} does not seem to be a registry (status 404)`
  return new SwarmError(error.code, `${problem}; check the host and port`)
}

/**
 * Returns the delay that `Retry-After` asks for, or 0. A date is compared with the server's own
 * clock, because this node's may be wrong.
 */
export function parseRetryAfter(headers: Headers, wallMs: number): number {
  const value = headers.get('retry-after') ?? ''
  if (/^\d+(?:\.\d+)?$/.test(value)) return Number(value) * 1_000
  const nowMs = Date.parse(headers.get('date') ?? '') || wallMs
  return Math.max(0, Date.parse(value) - nowMs || 0)
}

/**
 * Returns the error for a request that got no complete response. Failing to connect is transient
 * only if the host was reachable before, so that a mistyped name fails immediately.
 */
export function connectionError(
  { subject, host }: ErrorContext,
  error: unknown,
  wasReachable: boolean,
): SwarmError {
  const problem = `${host} cannot be reached: ${explain(host, error)}`
  const message = `${subject}: ${problem}`
  const cause = error instanceof ProxyError ? error.cause : error
  const isRefusedByProxy = error instanceof ProxyError && (error.status ?? 500) < 500
  const isTransient = wasReachable || BROKEN_CONNECTION.test(codeOf(cause))
  // On a closed network, the proxy forbids the registry. Other statuses point to a wrong setting.
  if (error instanceof ProxyError && error.status === 403)
    return new UnreachableError(subject, problem)
  if (isRefusedByProxy || isCertificateError(cause)) return new SwarmError('UNAVAILABLE', message)
  if (isTransient) return new TransientError(message)
  return NO_TLS.test(codeOf(cause))
    ? new SwarmError('UNAVAILABLE', message)
    : new UnreachableError(subject, problem)
}

/** Whether either side of a TLS connection rejected the other's certificate. */
export function isCertificateError(error: unknown): boolean {
  return isClientRejected(error) || /CERT|VERIFY|INVALID_CA$/.test(codeOf(error))
}

function isClientRejected(error: unknown): boolean {
  return /ALERT_.*(CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE)/.test(codeOf(error))
}

function explain(host: string, error: unknown): string {
  if (error instanceof ProxyError) return explainProxyError(error)
  const directory = `${CERTS_DIRECTORY}/${host}`
  const code = codeOf(error)
  if (isClientRejected(error)) {
    const files = `client.cert and client.key in ${directory}`
    const advice = `if it requires a client certificate, put ${files}`
    return `it rejected the TLS handshake (${code}); ${advice}`
  }
  if (NO_TLS.test(code)) {
    return `it does not speak TLS; if you trust the network, use --insecure-registry ${host}`
  }
  const text = describeCause(error)
  if (/EXPIRED|NOT_YET_VALID/.test(code)) return `${text}; check its dates and this node's clock`
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') return `${text}; use a name from its certificate`
  if (isCertificateError(error)) return `${text}; put its CA certificate in ${directory}/ca.crt`
  return `${text}; check the name and the network`
}

function explainProxyError({ proxy, status, cause }: ProxyError): string {
  if (status === undefined) return `the proxy ${proxy} failed: ${describeCause(cause)}`
  const advice =
    status === 407
      ? "check the user name and password in the proxy's URL"
      : 'check the name, or add it to NO_PROXY'
  return `the proxy ${proxy} returned status ${status}; ${advice}`
}

/** Returns the error's message. For a host with several addresses, there is one per address. */
function describeCause(cause: unknown): string {
  if (cause instanceof AggregateError) return cause.errors.slice(0, 2).map(describeCause).join(', ')
  if (codeOf(cause) === 'ECONNRESET') return 'the connection was closed'
  if (codeOf(cause) === 'EAI_AGAIN') return 'no DNS server answered (EAI_AGAIN)'
  // Node appends advice about its own command-line options to certificate errors.
  return errorText(cause).replace(/; if the root CA.*/s, '') || codeOf(cause)
}

function codeOf(error: unknown): string {
  return systemErrorCode(error) ?? ''
}

/** Returns the registry's own error text in parentheses, or an empty string. */
function detailSuffix(body: string): string {
  const detail = parseErrorDetail(body)
  return detail === '' ? '' : ` (${detail})`
}

function parseErrorDetail(body: string): string {
  const [first] = errorsSchema.safeParse(tryParseJson(body)).data?.errors ?? []
  return (first?.message || first?.code || '').slice(0, DETAIL_LENGTH_MAX)
}
