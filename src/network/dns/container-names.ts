/**
 * What a container of one node brings into the names of attachable networks: its name, its aliases
 * and its short id. Pure.
 *
 * Workers choose these names, so they must never hide or join a service's. They are kept in an
 * annex of each network, which callers search after all of their networks.
 */
import type { ContainerEndpoint } from '../../store/tables/attachments.ts'
import type { Network } from '../../store/tables/networks.ts'
import { HOSTNAME_DIGITS, keyOf } from './service-names.ts'
import type { NameEntry, ServiceNames } from './service-names.ts'

/** The id under which the names of a network's attached containers are kept. */
export function annexOf(networkId: string): string {
  return `${networkId}+`
}

/** Networks by id; attachable ones also by the id of their annex. */
export function withAnnexes(networks: readonly Network[]): ReadonlyMap<string, Network> {
  const attachable = networks.filter(({ spec }) => spec.Attachable === true)
  return new Map([
    ...networks.map((network) => [network.id, network] as const),
    ...attachable.map((network) => [annexOf(network.id), network] as const),
  ])
}

/** The names of a container, without those like `tasks.web` and `web.front`. */
export function containerNames(
  { containerId, name, address, networks }: ContainerEndpoint,
  all: ReadonlyMap<string, Network>,
): ServiceNames {
  const endings = [...all.values()].map(({ spec }) => `.${spec.Name.toLowerCase()}`)
  const isFree = (word: string): boolean =>
    !word.startsWith('tasks.') && !endings.some((ending) => word.endsWith(ending))
  const named = new Map<string, NameEntry>()
  const reverse = new Map<string, string>()
  for (const { networkId, aliases } of networks) {
    const annex = annexOf(networkId)
    const words = [name, containerId.slice(0, HOSTNAME_DIGITS), ...aliases]
    for (const word of words.filter((one) => isFree(one.toLowerCase()))) {
      named.set(keyOf(annex, word), { addresses: [address], kind: 'task' })
    }
    reverse.set(keyOf(annex, address), name)
  }
  return { named, reverse }
}
