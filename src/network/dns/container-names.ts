/**
 * Pure functions for the names that a standalone container adds to attachable networks: its name,
 * its aliases and its short ID.
 *
 * Workers choose these names, so they must never shadow a service name or add addresses to one.
 * They are therefore kept in a separate lookup scope for each network, the container scope.
 * Container scopes are searched only after all of the caller's networks.
 */
import type { ContainerEndpoint } from '../../store/tables/attachments.ts'
import type { Network } from '../../store/tables/networks.ts'
import { HOSTNAME_LENGTH, nameKey, type NameEntry, type ServiceNames } from './service-names.ts'

/** Returns the ID of a network's container scope, which holds its standalone containers' names. */
export function containerScopeId(networkId: string): string {
  return `${networkId}+`
}

/** Indexes networks by ID, and attachable networks also by the ID of their container scope. */
export function indexNetworkScopes(networks: readonly Network[]): ReadonlyMap<string, Network> {
  const attachable = networks.filter(({ spec }) => spec.Attachable === true)
  return new Map([
    ...networks.map((network) => [network.id, network] as const),
    ...attachable.map((network) => [containerScopeId(network.id), network] as const),
  ])
}

/** Returns a container's names, excluding reserved forms such as `tasks.web` and `web.front`. */
export function containerNames(
  { containerId, name, address, networks }: ContainerEndpoint,
  networksById: ReadonlyMap<string, Network>,
): ServiceNames {
  const suffixes = [...networksById.values()].map(({ spec }) => `.${spec.Name.toLowerCase()}`)
  const isAllowed = (candidate: string): boolean =>
    !candidate.startsWith('tasks.') && !suffixes.some((suffix) => candidate.endsWith(suffix))
  const named = new Map<string, NameEntry>()
  const reverse = new Map<string, string>()
  for (const { networkId, aliases } of networks) {
    const scopeId = containerScopeId(networkId)
    const candidates = [name, containerId.slice(0, HOSTNAME_LENGTH), ...aliases]
    for (const candidate of candidates.filter((text) => isAllowed(text.toLowerCase()))) {
      named.set(nameKey(scopeId, candidate), { addresses: [address], kind: 'task' })
    }
    reverse.set(nameKey(scopeId, address), name)
  }
  return { named, reverse }
}
