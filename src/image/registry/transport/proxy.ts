/**
 * Chooses the proxy for a URL from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, by the rules that
 * dockerd follows. Node's own proxy support does not match CIDR blocks or exempt loopback. Source:
 * the documentation of golang.org/x/net/http/httpproxy.
 */
import { isIP } from 'node:net'
import { unescape } from 'node:querystring'
import { SwarmError } from '../../../base/errors.ts'
import { bareHostname, isInNetwork, isLoopback, portOf } from './hosts.ts'

export type Environment = Readonly<Record<string, string | undefined>>

export interface Proxy {
  /** The proxy's origin. It has no credentials, so it may appear in messages. */
  readonly url: URL
  /** The headers that authenticate to the proxy. */
  readonly headers: Readonly<Record<string, string>>
  /** The environment variable that names the proxy. */
  readonly variable: string
}

/**
 * Returns undefined if `target` is contacted directly.
 * @throws UNAVAILABLE if the variable does not hold the URL of an HTTP proxy
 */
export function proxyFor(target: URL, environment: Environment): Proxy | undefined {
  const setting = readVariable(environment, target.protocol === 'https:' ? 'HTTPS' : 'HTTP')
  if (setting === undefined || isLoopback(bareHostname(target))) return undefined
  const exemptions = readVariable(environment, 'NO')?.value.toLowerCase().split(',') ?? []
  if (exemptions.some((entry) => isExempt(target, entry.trim()))) return undefined
  const { variable, value } = setting
  const url = URL.parse(value.includes('://') ? value : `http://${value}`)
  if (url === null || !/^https?:$/.test(url.protocol) || url.href.includes('@', pathStart(url))) {
    // The value is not quoted, because it may contain a password.
    const form = 'http[s]://[USER:PASSWORD@]HOST[:PORT], with special characters percent-encoded'
    throw new SwarmError('UNAVAILABLE', `the daemon's ${variable} must have the form ${form}`)
  }
  const credentials = Buffer.from(unescape(`${url.username}:${url.password}`)).toString('base64')
  const headers = url.username === '' ? {} : { 'Proxy-Authorization': `Basic ${credentials}` }
  return { url: new URL(url.origin), headers, variable }
}

/** Returns the proxy settings for display, with any credentials masked. */
export function describeProxies(
  environment: Environment,
): Readonly<Record<'http' | 'https' | 'exempt', string>> {
  const show = (prefix: string): string =>
    readVariable(environment, prefix)?.value.replace(/^(\w+:\/\/)?.*@/s, '$1xxxxx:xxxxx@') ?? ''
  return { http: show('HTTP'), https: show('HTTPS'), exempt: show('NO') }
}

/** An `@` after this position means that a password was mistaken for a port and a path. */
function pathStart({ href, protocol }: URL): number {
  return href.indexOf('/', `${protocol}//`.length)
}

/** Reads `<prefix>_PROXY`, or else its lower-case form. */
function readVariable(
  environment: Environment,
  prefix: string,
): { readonly variable: string; readonly value: string } | undefined {
  return [`${prefix}_PROXY`, `${prefix.toLowerCase()}_proxy`]
    .map((variable) => ({ variable, value: environment[variable]?.trim() ?? '' }))
    .find(({ value }) => value !== '')
}

/** Whether one entry of `NO_PROXY` matches the URL. Names are not resolved. */
function isExempt(target: URL, entry: string): boolean {
  const hostname = bareHostname(target)
  if (entry === '*' || isInNetwork(hostname, entry)) return true
  const [, host = '', port] = /^\[?(.+?)\]?(?::(\d+))?$/.exec(entry) ?? []
  if (host === '' || (port !== undefined && Number(port) !== portOf(target))) return false
  if (isIP(hostname) !== 0) return isInNetwork(hostname, host)
  const domain = host.replace(/^\*\./, '.')
  return domain.startsWith('.') ? hostname.endsWith(domain) : `.${hostname}`.endsWith(`.${domain}`)
}
