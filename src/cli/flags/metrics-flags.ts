/** The flags of `skein daemon` that open and protect the metrics port. */
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import { invalidFlag, type Flag } from '../parser/command.ts'
import { isOff, parseBoolean } from './daemon-values.ts'
import { missingFlag, parseAddress, parseTls, type ReadOption } from './port-flags.ts'

type PortOptions = NonNullable<DaemonOptions['metricsPort']>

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
  if (isOff(text)) return undefined
  if (text === undefined) {
    const file = FILE_FLAGS.find(({ name }) => option(name) !== undefined)
    const unused = isInsecure ? 'metrics-insecure' : file?.name
    if (unused !== undefined) throw missingFlag(unused, '--metrics-addr, such as 0.0.0.0:9323')
    return undefined
  }
  const { host, port } = parseAddress('metrics-addr', text, 9323)
  const isLoopback = host === '::1' || host?.startsWith('127.') === true
  const tokenFile = option('metrics-token-file')
  const tls = parseMetricsTls(option)
  const isProtected = tokenFile !== undefined || tls?.clientCaFile !== undefined
  if (isLoopback || isProtected || isInsecure) return { host, port, isLoopback, tokenFile, tls }
  const rule =
    'other machines could read the metrics of the swarm; require a token with --metrics-token-file, ' +
    'require client certificates with --metrics-tls-client-ca, or allow it with --metrics-insecure'
  throw invalidFlag('metrics-addr', text, rule)
}

function parseMetricsTls(option: ReadOption): PortOptions['tls'] {
  const files = parseTls('metrics', option)
  const clientCaFile = option('metrics-tls-client-ca')
  if (files !== undefined) return { ...files, clientCaFile }
  if (clientCaFile === undefined) return undefined
  throw missingFlag('metrics-tls-client-ca', '--metrics-tls-cert and --metrics-tls-key')
}
