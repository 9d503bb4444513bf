/** Keeps other web pages from using the dashboard, and its own pages from running foreign code. */
import type { IncomingHttpHeaders } from 'node:http'
import { hostOfHeader, isAddressOrLocalhost } from '../../../http/host-header.ts'
import { SwarmError } from '../../../base/errors.ts'

const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ')

/**
 * Sent with every response. There is no `Strict-Transport-Security`, because it would apply to all
 * ports of the host, including those that containers publish.
 */
export const SECURITY_HEADERS: Readonly<Record<string, string>> = {
  'Cache-Control': 'no-store',
  'Content-Security-Policy': CONTENT_SECURITY_POLICY,
  'Cross-Origin-Opener-Policy': 'same-origin',
  'Cross-Origin-Resource-Policy': 'same-origin',
  'Referrer-Policy': 'no-referrer',
  'X-Content-Type-Options': 'nosniff',
  'X-Frame-Options': 'DENY',
}

/** Describes the URLs at which the dashboard may be opened. */
export interface Site {
  readonly scheme: 'http' | 'https'
  /** Whether a lower-case host name belongs to this server. Addresses and `localhost` always do. */
  hasName(name: string): boolean
  /** Tells a user who came by another name what to do. */
  readonly nameAdvice: string
}

/**
 * Refuses a request from another origin, or for a host name that someone else may have pointed at
 * this machine (DNS rebinding). Browsers send `Origin` with every write and WebSocket.
 * @throws PERMISSION_DENIED
 */
export function assertSameSite(site: Site, { host = '', origin }: IncomingHttpHeaders): void {
  const name = hostOfHeader(host)
  if (!isAddressOrLocalhost(name) && !site.hasName(name)) {
    const message = `the dashboard is not served under the name "${name}"; ${site.nameAdvice}`
    throw new SwarmError('PERMISSION_DENIED', message)
  }
  if (origin !== undefined && origin !== URL.parse(`${site.scheme}://${host}`)?.origin) {
    throw new SwarmError('PERMISSION_DENIED', 'requests from other web pages are not allowed')
  }
}
