/**
 * Seals the environment variables and volume options that format 1 stored in clear text, one
 * service per transaction. When none are left, the current log index is recorded in the cluster
 * object, which tells every node to erase its older history (`clear-text.ts`). The leader runs
 * these steps from `keys/resealing.ts`.
 */
import { FORMERLY_CLEAR_PARTS, isInClearText } from '../../store/specs/sealed-parts.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ResealingStep } from '../keys/resealing-step.ts'
import { templatesOf, type SealedSpecs } from '../keys/sealed-specs.ts'

export interface MigrationComponents {
  readonly store: StoreView
  readonly sealedSpecs: SealedSpecs
}

/**
 * Returns the next step, if any. Skips services in `oversizedServices`, which do not fit in a log
 * entry.
 */
export function clearTextStep(
  { store, sealedSpecs }: MigrationComponents,
  { meta, ...cluster }: Cluster,
  oversizedServices: ReadonlySet<string>,
): ResealingStep | undefined {
  const unsealed = store.list('services').filter((candidate) => hasClearText(store, candidate))
  const service = unsealed.find(({ id }) => !oversizedServices.has(id))
  if (service !== undefined) {
    const actions = () => sealedSpecs.sealingActions(service)
    return { name: 'environment', service: service.id, actions }
  }
  // Wait for any remaining clear text. Tasks of removed services need no sealing, because they will
  // be deleted soon.
  if (unsealed.length > 0 || store.list('tasks').some(({ spec }) => hasClearPart(spec)))
    return undefined
  const object = { ...cluster, clearUntil: store.index }
  const mark: Action = { type: 'update', table: 'cluster', object, version: meta.version }
  return { name: 'end of clear text', actions: () => [mark] }
}

function hasClearText(store: StoreView, service: Service): boolean {
  const tasks = store.find('tasks', 'serviceId', service.id)
  return [...templatesOf(service), ...tasks.map(({ spec }) => spec)].some(hasClearPart)
}

function hasClearPart({ ContainerSpec: container }: TaskSpec): boolean {
  return FORMERLY_CLEAR_PARTS.some((part) => isInClearText(part, container))
}
