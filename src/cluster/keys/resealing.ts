/**
 * Keeps sealed data under the right keys. It runs on the leader once the swarm has the
 * `managerKeys` feature. Each step is one transaction and is derived from the store alone, so
 * another leader can continue the work:
 *
 *   a manager lacks the data key (it was kept in a file),
 *   or a former manager still has it                        ─► give all managers a new data key
 *   an environment is in clear text (from an older format)  ─► seal it and add the task keys
 *   a key is sealed under a former data key                 ─► reseal it under the current one
 *   a key is unused                                         ─► remove it
 *   former data keys are unused                             ─► drop them
 */
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Loop } from '../../store/loops/loop.ts'
import { migrationStep } from '../upgrade/migrations.ts'
import { mayEndSuspension } from '../upgrade/suspension.ts'
import type { ResealingStep } from './resealing-step.ts'
import { features } from '../../store/features.ts'
import { readAuthority, retireRoots } from '../../store/spiffe-authority.ts'
import type { SealedKey } from '../../store/tables/keys.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import { CONTENT_TABLES, hasSealedContent, keyIdsOf, templatesOf } from './sealed-specs.ts'
import type { SealedSpecs } from './sealed-specs.ts'
import { RESEAL_RETRY_MAX_MS, RESEAL_RETRY_MIN_MS } from '../limits.ts'

/** Maximum number of keys that one transaction writes or removes. */
const KEYS_PER_TRANSACTION = 100

/** Delay before unused keys are removed, so that one search covers many removed services. */
export const KEY_CLEANUP_DELAY_MS = 1_000

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly keys: ClusterKeys
  readonly sealedSpecs: SealedSpecs
  readonly log: Logger
}

export function resealingLoop(components: Components): Loop {
  return {
    name: 'resealing of secrets',
    runsOn: 'leader',
    isCore: true,
    wakesOn: (change) => mayNeedResealing(components, change),
    debounceMs: 0,
    backoff: { minMs: RESEAL_RETRY_MIN_MS, maxMs: RESEAL_RETRY_MAX_MS },
    load: ({ signal, requestPass }) => {
      const oversizedServices = new Set<string>()
      return {
        pass: () => reseal(components, oversizedServices, signal),
        onChange: (change) => {
          if (mayReleaseKey(change)) requestPass(KEY_CLEANUP_DELAY_MS)
        },
      }
    },
  }
}

/** `oversizedServices` collects those whose sealed environment does not fit in a log entry. */
async function reseal(
  components: Components,
  oversizedServices: Set<string>,
  signal: AbortSignal,
): Promise<void> {
  const { proposer, log } = components
  for (let step; (step = nextStep(components, oversizedServices)) !== undefined;) {
    const { name, service, actions } = step
    try {
      await proposer.propose(actions(), { signal })
      log.debug({ step: name }, 'completed a resealing step')
    } catch (error) {
      if (service === undefined || !isSwarmError(error, 'INVALID_ARGUMENT')) throw error
      oversizedServices.add(service)
      log.warn(
        { service, err: error },
        'could not encrypt a service environment; it remains in clear text',
      )
    }
  }
}

/**
 * Whether a change may have left something in clear text or under the wrong data key. Looking for
 * the next step reads every key and service, so ordinary changes must not trigger it.
 */
function mayNeedResealing({ store, keys }: Components, change: Change): boolean {
  if (store.cluster()?.clearUntil === undefined) return true
  if (change.table !== 'keys' || change.after === undefined)
    return affectsDataKey(change) || mayEndSuspension(change)
  // Another manager may have sealed the key just before the data key changed.
  return keys.dataKey(store) !== undefined && !keys.isCurrent(store, change.after)
}

/** Whether a change concerns the data key, or the set of nodes that may hold it. */
function affectsDataKey({ table, before, after }: Change): boolean {
  if (table === 'nodes') return before?.spec.Role !== after?.spec.Role
  return table === 'cluster' || table === 'managerKeys'
}

/**
 * Whether a change may have removed the last use of a key. A task can outlive its service, or the
 * spec that it was created from.
 */
function mayReleaseKey({ table, before, after }: Change): boolean {
  if (before === undefined) return false
  if (hasSealedContent(table)) return contentKeyId(after) !== contentKeyId(before)
  if (table === 'identityAuthority') return true
  if (table === 'tasks') return after === undefined && keyIdsOf(before.spec).length > 0
  if (table !== 'services') return false
  const kept = after === undefined ? [] : templatesOf(after).flatMap(keyIdsOf)
  return templatesOf(before).some((spec) => keyIdsOf(spec).some((id) => !kept.includes(id)))
}

function contentKeyId(object: Change['after']): string | undefined {
  return object !== undefined && 'keyId' in object ? object.keyId : undefined
}

/** Returns the next step, or undefined if there is nothing to do. */
export function nextStep(
  components: Pick<Components, 'store' | 'keys' | 'sealedSpecs'>,
  oversizedServices: ReadonlySet<string> = new Set(),
): ResealingStep | undefined {
  const { store, keys } = components
  const cluster = store.cluster()
  if (cluster === undefined || !features(store).managerKeys) return undefined
  if (keys.dataKey(store) === undefined) return undefined
  const lacksDataKey = store.list('nodes').some((node) => {
    return node.spec.Role === 'manager' && store.get('managerKeys', node.id) === undefined
  })
  const former = store.list('managerKeys').filter(({ id }) => {
    return store.get('nodes', id)?.spec.Role !== 'manager'
  })
  if (lacksDataKey || former.length > 0) {
    const without = former.map(({ id }) => id)
    const actions = (): readonly Action[] => [
      ...keys.rotateDataKey(store, { without }),
      // A former manager could otherwise go on signing SPIFFE identities.
      ...(former.length > 0
        ? retireRoots(store, { urgency: 'planned', areKeysExposed: true })
        : []),
    ]
    return { name: 'data key', actions }
  }
  return migrationStep(components, oversizedServices) ?? keyStep(components)
}

function keyStep({ store, keys, sealedSpecs }: Pick<Components, 'store' | 'keys' | 'sealedSpecs'>) {
  const rows = store.list('keys')
  const outdated = rows.filter((row) => !keys.isCurrent(store, row)).slice(0, KEYS_PER_TRANSACTION)
  if (outdated.length > 0) {
    return { name: 'keys', actions: () => outdated.map((row) => sealedSpecs.resealKey(row)) }
  }
  const unneeded = unneededKeys(store, rows).slice(0, KEYS_PER_TRANSACTION)
  if (unneeded.length > 0)
    return { name: 'unneeded keys', actions: () => unneeded.map(removeAction) }
  if (keys.secrets(store).formerDataKeys.length === 0) return undefined
  return { name: 'former data keys', actions: () => [keys.dropFormerDataKeys(store)] }
}

function removeAction({ id, meta }: SealedKey): Action {
  return { type: 'remove', table: 'keys', id, version: meta.version }
}

/**
 * Returns the keys that no secret, webhook, SPIFFE root, service or task uses. Tasks are only
 * scanned if nothing else uses a key.
 */
function unneededKeys(store: StoreView, rows: readonly SealedKey[]): readonly SealedKey[] {
  const { roots = [] } = readAuthority(store) ?? {}
  const contents = [...CONTENT_TABLES.flatMap((table) => store.list(table)), ...roots]
  const usedByServices = store.list('services').flatMap(templatesOf).flatMap(keyIdsOf)
  const needed = new Set([...contents.map(({ keyId }) => keyId), ...usedByServices])
  const candidates = rows.filter(({ id }) => !needed.has(id))
  if (candidates.length === 0) return []
  const usedByTasks = new Set(store.list('tasks').flatMap(({ spec }) => keyIdsOf(spec)))
  return candidates.filter(({ id }) => !usedByTasks.has(id))
}
