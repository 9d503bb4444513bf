/** Formats published ports for tables, as Docker does. */
import type { PortJson } from '../../client/swarm-json.ts'

/**
 * Formats the ports of one publish mode, sorted by published port: `*:8080->80/tcp,
 * *:8443->443/tcp`.
 */
export function portsText(
  ports: readonly PortJson[] | undefined,
  mode: 'ingress' | 'host',
  separator = ', ',
): string {
  return (ports ?? [])
    .filter((port) => port.PublishMode === mode)
    .toSorted((a, b) => a.PublishedPort - b.PublishedPort)
    .map((port) => `*:${port.PublishedPort}->${port.TargetPort}/${port.Protocol}`)
    .join(separator)
}
