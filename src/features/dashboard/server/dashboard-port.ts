/** The dashboard of `skein daemon --ui-addr`: HTTPS on the network, with tokens. */
import { X509Certificate } from 'node:crypto'
import { hostname } from 'node:os'
import { isIPv4 } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Caller } from '../../../http/callers.ts'
import type { DashboardTokens } from '../tokens.ts'
import { readTlsOptions } from '../../../http/credential-files.ts'
import type { HttpServer } from '../../../http/http-server.ts'
import { NetworkPort, portUrl } from '../../../http/network-port.ts'
import { SwarmError } from '../../../base/errors.ts'
import { ApiClient } from '../../../client/connection.ts'
import { globalAddresses } from '../../../host/host-addresses.ts'
import { Assets } from './assets.ts'
import type { Site } from './browser-policy.ts'
import { ownCertificate } from './certificate.ts'
import { createDashboardServer, type DashboardComponents } from './dashboard-server.ts'
import { createHttpsListener } from './https-listener.ts'
import type { Identity } from './sessions.ts'
import type { PortStatus, DashboardPortOptions } from '../../../http/port-settings.ts'
import { failureOf, type LimitationReporter } from '../../../store/tables/node-limitations.ts'

export interface DashboardEndpoint extends PortStatus {
  /** The URLs at which a browser may reach the port, the most likely first. */
  readonly urls: readonly string[]
  /** The certificate's SHA-256 fingerprint. Undefined if the certificate cannot be read. */
  readonly fingerprint: string | undefined
}

const NAME_ADVICE =
  "use the node's IP address or host name, or start the daemon with a certificate for this name " +
  '(--ui-tls-cert and --ui-tls-key)'

interface PortComponents extends Pick<DashboardComponents, 'clock' | 'random' | 'log'> {
  readonly dataDirectory: string
  /** The node's name in the swarm. */
  readonly nodeName: string
  readonly tokens: () => Promise<DashboardTokens>
  readonly connect: (caller: Caller) => Duplex
}

export async function openDashboardPort(
  components: PortComponents & { readonly limitations?: LimitationReporter },
  options: DashboardPortOptions,
): Promise<DashboardEndpoint & AsyncDisposable> {
  const names = ownNames(components.nodeName)
  let certificate: X509Certificate | undefined
  const createServer = async (): Promise<HttpServer> => {
    const hosts = new Set([...names, ...addresses(options), 'localhost', '127.0.0.1', '::1'])
    const tls = await readCredentials(components, options, [...hosts])
    certificate = new X509Certificate(tls.cert)
    const site: Site = {
      scheme: 'https',
      hasName: (name) => names.includes(name) || certificate?.checkHost(name) !== undefined,
      nameAdvice: NAME_ADVICE,
    }
    const tokens = await components.tokens()
    const authenticate = (key: string): Identity => identify(components, tokens, key)
    const all = { ...components, assets: Assets.load(), site, authenticate, areKeysReusable: true }
    return createDashboardServer(all, createHttpsListener(tls))
  }
  const port = await NetworkPort.open(components, {
    name: 'ui',
    scheme: 'https',
    address: options,
    onAttempt: (problems) => components.limitations?.set('dashboard port', failureOf(problems)),
    createServer,
  })
  const urls = (): readonly string[] => {
    // Only a certificate from the user shows that a name resolves to this node.
    const known = options.tls === undefined ? [] : certifiedNames(certificate)
    return [...known, ...addresses(options)].map((host) => portUrl('https', host, options.port))
  }
  return {
    get url() {
      return urls()[0] ?? port.url
    },
    get urls() {
      return urls()
    },
    get problem() {
      return port.problem
    },
    get fingerprint() {
      return certificate?.fingerprint256
    },
    [Symbol.asyncDispose]: () => port[Symbol.asyncDispose](),
  }
}

async function readCredentials(
  components: PortComponents,
  { tls }: DashboardPortOptions,
  hosts: readonly string[],
): Promise<{ readonly cert: string; readonly key: string }> {
  if (tls !== undefined) return readTlsOptions('ui', tls)
  const pem = await ownCertificate(components, components.dataDirectory, hosts)
  return { cert: pem, key: pem }
}

/** @throws UNAUTHENTICATED */
function identify({ connect }: PortComponents, tokens: DashboardTokens, key: string): Identity {
  const found = tokens.find(key)
  if (found === undefined) {
    const advice = 'create one on this node with "skein ui token"'
    throw new SwarmError('UNAUTHENTICATED', `this token is invalid or was revoked; ${advice}`)
  }
  const { name, role } = found.record
  // No user name contains a colon, so the audit log cannot mistake a token for a user.
  const caller: Caller = { user: `token:${name}`, access: role === 'full' ? 'change' : 'read' }
  return {
    user: caller.user,
    role,
    revoked: found.revoked,
    client: (command) => new ApiClient('this node', command, () => connect(caller)),
  }
}

/** Returns the node's and the machine's names, each also as multicast DNS would announce it. */
function ownNames(nodeName: string): readonly string[] {
  return [nodeName, hostname()]
    .map((name) => name.toLowerCase())
    .filter((name) => /^[a-z\d.-]+$/.test(name))
    .flatMap((name) => (name.includes('.') ? [name] : [name, `${name}.local`]))
}

/** Returns the addresses at which the port can be reached, with IPv4 first. */
function addresses({ host = '::' }: DashboardPortOptions): readonly string[] {
  if (host !== '::' && host !== '0.0.0.0') return [host]
  const all = globalAddresses().map(({ address }) => address)
  const ipv6 = host === '::' ? all.filter((address) => !isIPv4(address)) : []
  const found = [...all.filter((address) => isIPv4(address)), ...ipv6]
  return found.length > 0 ? found : ['127.0.0.1']
}

/** Leaves out wildcards. */
function certifiedNames(certificate: X509Certificate | undefined): readonly string[] {
  return certificate?.subjectAltName?.match(/(?<=(?:^|, )DNS:)[\w.-]+(?=,|$)/g) ?? []
}
