/** The dashboard of `skein ui`: plain HTTP on the loopback address, with one-time keys. */
import type { AddressInfo } from 'node:net'
import { createDashboardServer, HTTP_OPTIONS } from './dashboard-server.ts'
import type { DashboardComponents } from './dashboard-server.ts'
import type { Site } from './browser-policy.ts'
import { OneTimeKeys, type KeyReason } from './one-time-keys.ts'
import type { Identity } from './sessions.ts'

const HOST = '127.0.0.1'

const SITE: Site = {
  scheme: 'http',
  hasName: () => false,
  nameAdvice: `use ${HOST} or localhost, or serve it from a node with "skein daemon --ui-addr"`,
}

interface LoopbackOptions {
  /** Zero selects a free port. */
  readonly port: number
  /** The user whom every link signs in. */
  readonly identity: Identity
  readonly onLink: (link: string, reason: KeyReason) => void
}

/** Resolves after the first call of `onLink`. @throws a system error if the port cannot be used */
export async function serveOnLoopback(
  components: Omit<DashboardComponents, 'site' | 'authenticate' | 'areKeysReusable'>,
  { port, identity, onLink }: LoopbackOptions,
): Promise<AsyncDisposable> {
  const listener = process.getBuiltinModule('node:http').createServer(HTTP_OPTIONS)
  const keys = new OneTimeKeys({
    ...components,
    onKey: (key, reason) =>
      onLink(`http://${HOST}:${(listener.address() as AddressInfo).port}/#key=${key}`, reason),
  })
  const authenticate = (key: string): Identity => {
    keys.redeem(key)
    return identity
  }
  const all = { ...components, site: SITE, authenticate, areKeysReusable: false }
  const server = createDashboardServer(all, listener)
  await server.listen({ host: HOST, port })
  keys.issue('first')
  return server
}
