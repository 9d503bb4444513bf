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

/** Whether `port` conflicts with one of `others`. Services can share a port in host mode. */
export function conflictsWith(port: PublishedPort, others: readonly PublishedPort[]): boolean {
  if ((port.PublishedPort ?? 0) === 0) return false
  return others.some(
    (other) =>
      portName(other) === portName(port) &&
      (port.PublishMode !== 'host' || other.PublishMode !== 'host'),
  )
}

/** Returns the spec without the ports that conflict with `ports`. */
export function withoutPorts(spec: ServiceSpec, ports: readonly PortConfig[]): ServiceSpec {
  return withoutPublications(spec, ({ port }) => conflictsWith(port, ports))
}
