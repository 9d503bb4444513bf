/** What a registry's refusals mean for people: what happened, why, what to do. */
import { z } from 'zod'
import { SwarmError, errorText } from '../../base/errors.ts'
import { HUB_HOST } from './endpoints.ts'

/** Characters of a registry's own words in a message. */
const WORDS_MAX = 300

const errorsSchema = z.object({
  errors: z.array(z.object({ code: z.string().optional(), message: z.string().nullish() })).min(1),
})

/** Where something was refused, and for which image. */
interface Asked {
  /** Begins the message: `image "web:1"`. */
  readonly subject: string
  readonly host: string
}

/** The error for an answer that is none of 2xx. `body` is its text. */
export function refusalOf(
  { subject, host }: Asked,
  { status, headers }: Pick<Response, 'status' | 'headers'>,
  body: string,
): SwarmError {
  const words = wordsOf(body)
  const said = words === '' ? '' : ` (${words})`
  const fail = (
    code: 'NOT_FOUND' | 'PERMISSION_DENIED' | 'UNAVAILABLE',
    what: string,
  ): SwarmError => new SwarmError(code, `${subject}: ${host} ${what}`)
  if (status === 401 || status === 403) {
    const login = host === HUB_HOST ? 'docker login' : `docker login ${host}`
    return fail('PERMISSION_DENIED', `denies access${said}; log in: ${login}`)
  }
  if (status === 404) return fail('NOT_FOUND', `does not have it${said}; check name and tag`)
  if (status === 429) {
    const seconds = /^\d{1,6}$/.exec(headers.get('retry-after') ?? '')?.[0]
    const when = seconds === undefined ? 'later' : `in ${seconds} seconds`
    const what = `allows no more requests for now${said}; try again ${when}`
    return fail('UNAVAILABLE', `${what}, log in for a higher limit, or use --registry-mirror`)
  }
  if (status >= 500) {
    return fail('UNAVAILABLE', `is out of order: status ${status}${said}; try again later`)
  }
  return fail('UNAVAILABLE', `answers with status ${status}${said}`)
}

/** The error for a registry that gave no answer at all. */
export function unreachable({ subject, host }: Asked, error: unknown): SwarmError {
  const cause = error instanceof Error && error.cause !== undefined ? error.cause : error
  const advice = isCertificateError(error)
    ? 'add its authority to the file that NODE_EXTRA_CA_CERTS names, and restart the daemon'
    : 'check the name and the network'
  const what = `${subject}: ${host} cannot be reached: ${reasonOf(cause)}; ${advice}`
  return new SwarmError('UNAVAILABLE', what, { cause: error })
}

/** Whether somebody answered by TLS whom this node does not trust. */
export function isCertificateError(error: unknown): boolean {
  const cause = error instanceof Error ? error.cause : undefined
  const code = cause instanceof Error && 'code' in cause ? String(cause.code) : ''
  return /CERT|VERIFY/.test(code)
}

/** Some network errors have a code and no text. */
function reasonOf(cause: unknown): string {
  const text = errorText(cause)
  return text === '' && cause instanceof Error && 'code' in cause ? String(cause.code) : text
}

function wordsOf(body: string): string {
  try {
    const found = errorsSchema.safeParse(JSON.parse(body))
    const [first] = found.data?.errors ?? []
    return (first?.message || first?.code || '').slice(0, WORDS_MAX)
  } catch {
    return ''
  }
}
