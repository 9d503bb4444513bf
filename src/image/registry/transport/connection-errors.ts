/** Describes a failed request from error codes alone, because system errors name the host. */
import { isSwarmError, systemErrorCode } from '../../../base/errors.ts'
import { ProxyError } from './proxy-error.ts'

const CONNECTION_ERRORS: readonly (readonly [RegExp, string])[] = [
  [/^ECONNREFUSED$/, 'the connection was refused; check the port'],
  [/^(ENOTFOUND|EAI_)/, 'the host name was not resolved; check the name and the uplink'],
  [/UNREACH$|^ETIMEDOUT$/, 'the host is unreachable; check the uplink'],
  [/^(ECONNRESET|EPIPE)$/, 'the connection was closed without a response'],
  [/EXPIRED|NOT_YET_VALID/, "the certificate is not valid now; check it and this node's clock"],
  [/ALTNAME_INVALID/, 'the certificate is for another host name'],
]

export interface RequestWording {
  /** What the other end is called, such as `receiver`. */
  readonly peer: string
  readonly timeoutMs: number
  /** How to make this node trust a private CA. */
  readonly trustAdvice: string
}

export function connectionErrorText(error: unknown, wording: RequestWording): string {
  if (isSwarmError(error, 'TIMED_OUT')) {
    return `no response within ${wording.timeoutMs / 1_000} seconds; check the uplink`
  }
  if (isSwarmError(error)) return error.message
  if (error instanceof ProxyError) {
    const { proxy, status, cause } = error
    if (status !== undefined) return `the proxy ${proxy} returned status ${status}`
    return `the proxy ${proxy} failed: ${connectionErrorText(cause, wording)}`
  }
  if (error instanceof AggregateError) return connectionErrorText(error.errors[0], wording)
  const code = systemErrorCode(error) ?? 'invalid response'
  if (/WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG|EPROTO/.test(code))
    return `the ${wording.peer} does not speak TLS`
  const known = CONNECTION_ERRORS.find(([pattern]) => pattern.test(code))
  if (known !== undefined) return known[1]
  if (!/CERT|VERIFY/.test(code)) return `the request failed (${code})`
  return `the certificate is not trusted; ${wording.trustAdvice}`
}
