/** Decides which requests the metrics port answers. TLS has already checked client certificates. */
import { createHash, timingSafeEqual } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { hostOfHeader, isAddressOrLocalhost } from '../../../http/host-header.ts'
import type { Reply } from '../../../http/reply.ts'
import type { MetricsPortOptions } from '../../../http/port-settings.ts'

/** Load balancers often cannot send a token, and these reply with a single word. */
const HEALTH_CHECKS = new Set(['/healthz', '/readyz'])

export class PortAccess {
  readonly #tokenDigest: Buffer | undefined
  /**
   * An open loopback port relies on being unreachable from outside. A web page could still read it
   * by pointing its own host name at 127.0.0.1 (DNS rebinding), so host names are refused.
   * With TLS, the browser rejects the certificate instead.
   */
  readonly #refusesHostNames: boolean

  constructor({ isLoopback, tls }: MetricsPortOptions, token: string | undefined) {
    this.#tokenDigest = token === undefined ? undefined : digest(token)
    this.#refusesHostNames = isLoopback && token === undefined && tls === undefined
  }

  /** Returns an error reply if the request is denied, or undefined if it is allowed. */
  check(path: string, query: URLSearchParams, headers: IncomingHttpHeaders): Reply | undefined {
    // Browsers always send a Host header, so a request without one is not from a web page.
    const host = hostOfHeader(headers.host ?? 'localhost')
    if (this.#refusesHostNames && !isAddressOrLocalhost(host)) {
      const text =
        'metrics: connect to "localhost" or an IP address; to use a host name, start the daemon with ' +
        '--metrics-token-file\n'
      return { type: 'text', status: 403, text }
    }
    if (HEALTH_CHECKS.has(path) && !query.has('verbose')) return undefined
    if (this.#isAuthorized(headers.authorization)) return undefined
    return {
      type: 'text',
      status: 401,
      text: 'metrics: send the token from --metrics-token-file as "Authorization: Bearer TOKEN"\n',
      headers: { 'WWW-Authenticate': 'Bearer realm="skein"' },
    }
  }

  #isAuthorized(header = ''): boolean {
    if (this.#tokenDigest === undefined) return true
    const [, token = ''] = /^Bearer +(\S+)$/i.exec(header) ?? []
    // Digests have a fixed length, so the comparison does not reveal the token's length either.
    return timingSafeEqual(digest(token), this.#tokenDigest)
  }
}

function digest(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}
