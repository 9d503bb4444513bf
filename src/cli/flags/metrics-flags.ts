/** The flags of `skein daemon` that open and protect the metrics port. */
import { isIP } from 'node:net'
import type { DaemonOptions } from '../../daemon/options.ts'
import { CommandError, EXIT_INVALID_FLAG, invalidFlag } from '../parser/command.ts'
import type { Flag } from '../parser/command.ts'
import { PORT_MAX, parseBoolean } from './daemon-values.ts'

type PortOptions = NonNullable<DaemonOptions['metricsPort']>

/** Returns the value of a flag or of its environment variable. */
type ReadOption = (name: string) => string | undefined

const FILE_FLAGS: readonly Flag[] = Object.entries({
  'metrics-token-file': 'Require the bearer token in this file on the metrics port',
  'metrics-tls-cert': 'Serve the metrics port over TLS with this certificate chain (PEM)',
  'metrics-tls-key': 'Private key for --metrics-tls-cert (PEM)',
  'metrics-tls-client-ca':
    'Require a client certificate from one of the authorities in this file on the metrics port (PEM)',
}).map(([name, help]) => ({ name, kind: 'string', value: 'path', help }))

export const METRICS_FLAGS: readonly Flag[] = [
  {
    name: 'metrics-addr',
    kind: 'string',
    value: 'address',
    help:
      'Serve Prometheus metrics and health checks at this address, such as 127.0.0.1:9323; any ' +
      'address but loopback requires a token or client certificates (default "off")',
  },
  ...FILE_FLAGS,
  {
    name: 'metrics-insecure',
    kind: 'boolean',
    help: 'Allow a metrics port beyond loopback without a token or client certificates',
  },
]

/**
 * Returns undefined if the port is off.
 * @throws CommandError if the flags are invalid, or would expose the port by accident
 */
export function parseMetricsPort(option: ReadOption): PortOptions | undefined {
  const text = option('metrics-addr')
  const isInsecure = parseBoolean('metrics-insecure', option('metrics-insecure'))
  if (text === 'off') return undefined
  if (text === undefined) {
    const file = FILE_FLAGS.find(({ name }) => option(name) !== undefined)
    const unused = isInsecure ? 'metrics-insecure' : file?.name
    if (unused !== undefined) throw missingFlag(unused, '--metrics-addr, such as 0.0.0.0:9323')
    return undefined
  }
  const address = parseAddress(text)
  const tokenFile = option('metrics-token-file')
  const tls = parseTls(option)
  const isProtected = tokenFile !== undefined || tls?.clientCaFile !== undefined
  if (address.isLoopback || isProtected || isInsecure) return { ...address, tokenFile, tls }
  const rule =
    'other machines could read the metrics of the swarm; require a token with --metrics-token-file, ' +
    'require client certificates with --metrics-tls-client-ca, or allow it with --metrics-insecure'
  throw invalidFlag('metrics-addr', text, rule)
}

/** Parses `IP:PORT`, `[IPV6]:PORT`, `localhost:PORT`, or `:PORT` for all addresses. */
function parseAddress(text: string): Pick<PortOptions, 'host' | 'port' | 'isLoopback'> {
  const [, ipv6, ipv4, digits] = /^(?:\[(.+)\]|([^:]+))?:(\d{1,5})$/.exec(text) ?? []
  const host = ipv4 === 'localhost' ? '127.0.0.1' : (ipv4 ?? ipv6)
  const port = Number(digits)
  const isHost = host === undefined || isIP(host) === (ipv6 === undefined ? 4 : 6)
  if (isHost && port > 0 && port <= PORT_MAX) {
    return { host, port, isLoopback: host === '::1' || host?.startsWith('127.') === true }
  }
  const rule = 'must be an IP address and a port, such as 127.0.0.1:9323 or [::]:9323, or "off"'
  throw invalidFlag('metrics-addr', text, rule)
}

function parseTls(option: ReadOption): PortOptions['tls'] {
  const certificateFile = option('metrics-tls-cert')
  const keyFile = option('metrics-tls-key')
  const clientCaFile = option('metrics-tls-client-ca')
  if (certificateFile !== undefined) {
    if (keyFile === undefined) throw missingFlag('metrics-tls-cert', '--metrics-tls-key')
    return { certificateFile, keyFile, clientCaFile }
  }
  if (keyFile !== undefined) throw missingFlag('metrics-tls-key', '--metrics-tls-cert')
  if (clientCaFile === undefined) return undefined
  throw missingFlag('metrics-tls-client-ca', '--metrics-tls-cert and --metrics-tls-key')
}

function missingFlag(name: string, required: string): CommandError {
  return new CommandError(`--${name} requires ${required}`, {
    exitCode: EXIT_INVALID_FLAG,
    showUsage: true,
  })
}
