/** Gives restic the proxy and the certificates that the daemon uses for registries. */
import type { ResticSettings } from '../../formats/restic-settings.ts'
import { readCertificates } from '../../image/registry/transport/certificates.ts'
import { proxyFor, type Environment } from '../../image/registry/transport/proxy.ts'

export interface NetworkSettings {
  readonly environment: Environment
  readonly certsDirectory: string
}

/**
 * Returns restic's options and variables for an S3 server. `store` puts text in a file, and returns
 * the file's path. @throws UNAVAILABLE if a setting of the daemon is invalid
 */
export async function s3Connection(
  { environment, certsDirectory }: NetworkSettings,
  { location, variables }: ResticSettings,
  store: (content: string) => Promise<string>,
): Promise<{ readonly options: string[]; readonly variables: Record<string, string> }> {
  const address = variables['RESTIC_REPOSITORY']?.replace(/^s3:(?:\/\/)?/, '') ?? ''
  const url = URL.parse(/^https?:\/\//.test(address) ? address : `https://${address}`)
  // restic explains what is wrong with such an address.
  if (url === null || location.type !== 's3') return { options: [], variables: {} }
  const { ca, cert, key } = await readCertificates(certsDirectory, url.host)
  const options = ['--cacert', await store([...ca, location.certificates].join('\n'))]
  if (cert !== undefined) options.push('--tls-client-cert', await store(`${cert}\n${key}`))
  const { variable } = proxyFor(url, environment) ?? {}
  if (variable === undefined) return { options, variables: {} }
  return { options, variables: { [variable.toUpperCase()]: environment[variable]?.trim() ?? '' } }
}
