/**
 * Moves published ports between the services of a stack. The daemon rejects a port that is in use,
 * so the service that has the port must give it up first, whatever the order of deployment.
 */
import { withoutPublications } from '../store/specs/published-addresses.ts'
import type { PortConfig, ServiceSpec } from '../store/specs/spec.ts'

/** The fields that decide whether two ports conflict. */
interface PublishedPort {
  readonly Protocol?: string
  readonly PublishedPort?: number
  readonly PublishMode?: string
}

export function portsOf(spec: ServiceSpec): readonly PortConfig[] {
  return spec.EndpointSpec?.Ports ?? []
}

/** Formats a port as `8080/tcp`. */
export function portName({ PublishedPort = 0, Protocol = 'tcp' }: PublishedPort): string {
  return `${PublishedPort}/${Protocol}`
}

/** Returns a test for a conflict with one of `others`. Services can share a port in host mode. */
export function conflictsWith(others: readonly PublishedPort[]): (port: PublishedPort) => boolean {
  const all = new Set(others.map(portName))
  const ingress = new Set(others.filter((other) => other.PublishMode !== 'host').map(portName))
  return (port) =>
    (port.PublishedPort ?? 0) !== 0 &&
    (port.PublishMode === 'host' ? ingress : all).has(portName(port))
}

/** Returns the spec without the ports that conflict with `ports`. */
export function withoutPorts(spec: ServiceSpec, ports: readonly PortConfig[]): ServiceSpec {
  const conflicts = conflictsWith(ports)
  return withoutPublications(spec, ({ port }) => conflicts(port))
}
