/** Applies `--publish-add` and `--publish-rm` to a service's ports and to their addresses. */
import {
  PUBLISH_LABEL,
  formatPublication,
  isSamePort,
  publicationsOf,
  withPublications,
  withoutPublications,
  type Publication,
} from '../../store/specs/published-addresses.ts'
import type { PortConfig, ServiceSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'
import { parsePublish } from './publish.ts'
import { parsePairs } from './service-parts.ts'

/** `spec` already has the changes from the label flags. @throws CommandError */
export function applyPublishFlags(args: Arguments, spec: ServiceSpec): ServiceSpec {
  const added = args.list('publish-add').flatMap(parsePublish)
  const removed = args.list('publish-rm').flatMap(parsePublish)
  for (const removal of removed) assertPublished(spec, removal)
  const remaining = withoutPublications(
    spec,
    (existing) =>
      removed.some((removal) => removes(removal, existing)) ||
      added.some((addition) => replaces(addition, existing)),
  )
  // A label that this command sets describes the new ports, so it keeps all of its entries.
  const setsLabel = PUBLISH_LABEL in parsePairs(args.list('label-add'))
  return withPublications(
    setsLabel ? { ...remaining, Labels: { ...spec.Labels } } : remaining,
    added,
  )
}

/** Rejects a mistyped address, because the user would believe that the port is closed. */
function assertPublished(spec: ServiceSpec, removal: Publication): void {
  if (removal.address === undefined) return
  const existing = publicationsOf(spec)
  if (existing.some((publication) => removes(removal, publication))) return
  const published = existing.map(formatPublication).join(', ') || 'no ports'
  throw new CommandError(
    `cannot remove ${formatPublication(removal)}: service ${spec.Name} publishes ${published}`,
  )
}

/** As in Docker, a removal without an address matches every port with the same target. */
function removes({ port, address }: Publication, existing: Publication): boolean {
  if (port.TargetPort !== existing.port.TargetPort || !hasSameProtocol(port, existing.port)) {
    return false
  }
  if (address === undefined) return true
  const isPortNamed = port.PublishedPort === undefined || isSamePort(port, existing.port)
  return isPortNamed && address === existing.address
}

/**
 * A published port maps to a single target, so a later mapping replaces an earlier one. A target
 * may have several automatically assigned ports, unless one of them has an address.
 */
function replaces({ port, address }: Publication, existing: Publication): boolean {
  if (port.PublishedPort === undefined) {
    return (address ?? existing.address) !== undefined && isSamePort(port, existing.port)
  }
  return port.PublishedPort === existing.port.PublishedPort && hasSameProtocol(port, existing.port)
}

function hasSameProtocol(a: PortConfig, b: PortConfig): boolean {
  return (a.Protocol ?? 'tcp') === (b.Protocol ?? 'tcp')
}
