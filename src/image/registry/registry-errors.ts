/** Turns registry failures into errors that say what happened, why and what to do. */
import { z } from 'zod'
import { SwarmError, errorText } from '../../base/errors.ts'
import { HUB_HOST } from './endpoints.ts'

/** Maximum length of a registry's own error text within a message. */
const DETAIL_LENGTH_MAX = 300

const errorsSchema = z.object({
  errors: z.array(z.object({ code: z.string().optional(), message: z.string().nullish() })).min(1),
})

/** The registry and image that an error is about. */
interface ErrorContext {
  /** Prefix for the message, such as `image "web:1"`. */
  readonly subject: string
  readonly host: string
}

/** Returns the error for a non-2xx response, given the text of its body. */
export function responseError(
  { subject, host }: ErrorContext,
  { status, headers }: Pick<Response, 'status' | 'headers'>,
  body: string,
): SwarmError {
  const detail = parseErrorDetail(body)
  const suffix = detail === '' ? '' : ` (${detail})`
  const fail = (
    code: 'NOT_FOUND' | 'PERMISSION_DENIED' | 'UNAVAILABLE',
    problem: string,
  ): SwarmError => new SwarmError(code, `${subject}: ${host} ${problem}`)
  if (status === 401 || status === 403) {
    const login = host === HUB_HOST ? 'docker login' : `docker login ${host}`
    return fail('PERMISSION_DENIED', `denied access${suffix}; log in with: ${login}`)
  }
  if (status === 404)
    return fail('NOT_FOUND', `does not have this image${suffix}; check the name and tag`)
  if (status === 429) {
    const seconds = /^\d{1,6}$/.exec(headers.get('retry-after') ?? '')?.[0]
    const when = seconds === undefined ? 'later' : `in ${seconds} seconds`
    const problem = `is rate limiting requests${suffix}; try again ${when}`
    return fail('UNAVAILABLE', `${problem}, log in for a higher limit, or use --registry-mirror`)
  }
  if (status >= 500) {
    return fail('UNAVAILABLE', `is unavailable: status ${status}${suffix}; try again later`)
  }
  return fail('UNAVAILABLE', `returned status ${status}${suffix}`)
}

/** Returns the error for a registry that did not respond at all. */
export function unreachableError({ subject, host }: ErrorContext, error: unknown): SwarmError {
  const cause = error instanceof Error && error.cause !== undefined ? error.cause : error
  const advice = isCertificateError(error)
    ? 'add its CA certificate to the file in NODE_EXTRA_CA_CERTS and restart the daemon'
    : 'check the name and the network'
  const problem = `${subject}: ${host} cannot be reached: ${describeCause(cause)}; ${advice}`
  return new SwarmError('UNAVAILABLE', problem)
}

/** Whether the request failed because this node does not trust the server's TLS certificate. */
export function isCertificateError(error: unknown): boolean {
  const cause = error instanceof Error ? error.cause : undefined
  const code = cause instanceof Error && 'code' in cause ? String(cause.code) : ''
  return /CERT|VERIFY/.test(code)
}

/**
 * Returns the error's message. Falls back to its code, because some network errors have no message.
 */
function describeCause(cause: unknown): string {
  const text = errorText(cause)
  return text === '' && cause instanceof Error && 'code' in cause ? String(cause.code) : text
}

function parseErrorDetail(body: string): string {
  try {
    const found = errorsSchema.safeParse(JSON.parse(body))
    const [first] = found.data?.errors ?? []
    return (first?.message || first?.code || '').slice(0, DETAIL_LENGTH_MAX)
  } catch {
    return ''
  }
}
