/** Opens the port of `--metrics-addr`. */
import { readOption, readTlsOptions } from '../../../http/credential-files.ts'
import { NetworkPort } from '../../../http/network-port.ts'
import type { ApiComponents } from '../../../api/components.ts'
import { MetricsServer } from './metrics-server.ts'
import type { MetricsComponents } from '../interfaces.ts'
import type { MetricsPortOptions } from '../../../http/port-settings.ts'
import { failureOf, type LimitationReporter } from '../../../store/tables/node-limitations.ts'

/** Attempts are not rate-limited, so a token must be too long to guess. */
const TOKEN = /^[!-~]{16,1024}$/

export function openMetricsPort(
  components: ApiComponents & MetricsComponents & { readonly limitations?: LimitationReporter },
  options: MetricsPortOptions,
): Promise<NetworkPort> {
  const { tokenFile, tls: files } = options
  return NetworkPort.open(components, {
    name: 'metrics',
    scheme: files === undefined ? 'http' : 'https',
    address: options,
    onAttempt: (problems) => components.limitations?.set('metrics port', failureOf(problems)),
    async createServer() {
      const token = tokenFile === undefined ? undefined : await readToken(tokenFile)
      const tls = files === undefined ? undefined : await readTlsOptions('metrics', files)
      return new MetricsServer(components, options, { token, tls }).http
    },
  })
}

/** @throws INVALID_ARGUMENT */
function readToken(path: string): Promise<string> {
  return readOption('metrics-token-file', path, (text) => {
    if (TOKEN.test(text)) return text
    throw new Error(
      'the token must be 16 to 1024 ASCII characters without spaces; create one with "openssl rand -hex 32"',
    )
  })
}
