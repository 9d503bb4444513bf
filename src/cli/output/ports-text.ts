/** Formats published ports for tables, as Docker does. */
import type { PortJson } from '../../api/services/service-json.ts'

/**
 * Formats the ports of one publish mode, sorted by published port: `*:8080->80/tcp,
 * 127.0.0.1:8443->443/tcp`.
 */
export function portsText(
  ports: readonly PortJson[] | undefined,
  mode: 'ingress' | 'host',
  separator = ', ',
): string {
  return (ports ?? [])
    .filter((port) => port.PublishMode === mode)
    .toSorted((a, b) => a.PublishedPort - b.PublishedPort)
    .flatMap((port) => mappings(port))
    .join(separator)
}

function mappings(port: PortJson): string[] {
  const { SkeinAddresses: addresses = ['*'] } = port
  const mapping = `${port.PublishedPort}->${port.TargetPort}/${port.Protocol}`
  if (addresses.length === 0) return [`${mapping} (no matching address)`]
  return addresses.map(
    (address) => `${address.includes(':') ? `[${address}]` : address}:${mapping}`,
  )
}
