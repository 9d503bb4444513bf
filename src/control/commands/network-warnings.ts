/**
 * Nodes that balance in userspace have no data plane: no overlay, and no names; and tasks on
 * encrypted networks run only where packets can be encrypted. A user who creates
 * a service on networks is warned of them, by what nodes report of themselves.
 */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { isEncrypted } from '../../store/tables/networks.ts'
import type { StoreView } from '../../store/view.ts'
import { maybeParse, meetsConstraints } from '../scheduler/constraints.ts'
import { resolveAttachments, findNetwork, isOverlay } from '../allocator/networks.ts'

/** Names of nodes in a warning; more are counted. */
const NAMES_MAX = 5

/** Warnings for a user who creates a service on networks. */
export function networkWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const attachments = resolveAttachments(store, spec)
  if (typeof attachments === 'string') return []
  const networks = attachments.flatMap(({ networkId }) => {
    const network = findNetwork(store, networkId)
    return network !== undefined && isOverlay(network) ? [network] : []
  })
  const encrypted = networks.filter(isEncrypted)
  const names = (encrypted.length > 0 ? encrypted : networks).map(({ spec: { Name } }) => Name)
  const constraints = maybeParse(spec.TaskTemplate.Placement?.Constraints ?? []) ?? []
  const bare = store.list('nodes').filter((node) => {
    const { balancer, encrypts } = node.description
    const isBare = encrypted.length > 0 ? encrypts !== true : balancer.name === 'userspace'
    return isBare && meetsConstraints(constraints, node)
  })
  if (names.length === 0 || bare.length === 0) return []
  const hosts = bare.slice(0, NAMES_MAX).map(({ description }) => description.hostname)
  const more = bare.length > NAMES_MAX ? ` and ${bare.length - NAMES_MAX} more` : ''
  const where = `${hosts.join(', ')}${more}`
  const what =
    encrypted.length > 0
      ? `no tasks run on ${where}, which cannot encrypt ${names.join(', ')}`
      : `tasks on ${where}, which balance in userspace, are not on ${names.join(', ')}`
  return [`networks: ${what}; run skein doctor to see why`]
}
