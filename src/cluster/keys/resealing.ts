/**
 * Keeps what is sealed under the keys that it should be under; runs on the leader once the swarm
 * has the `managerKeys` feature. Each step is a transaction and follows from the store alone, so
 * another leader can continue the work:
 *
 *   a manager without the data key (it was in a file before),
 *   or somebody with it who is no manager any more             ─► a new data key for all managers
 *   an environment in clear text (from before the upgrade)     ─► sealed, task keys included
 *   a key under a former data key                              ─► under the one in force
 *   a key that nothing needs                                   ─► removed
 *   former data keys, and nothing under them                   ─► forgotten
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { clearTextStep } from '../upgrade/seal-clear-text.ts'
import type { ResealingStep } from './resealing-step.ts'
import { features } from '../../store/features.ts'
import type { SealedKey } from '../../store/tables/keys.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { Commit, StoreView } from '../../store/view.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import { keyIdsOf, templatesOf } from './sealed-specs.ts'
import type { SealedSpecs } from './sealed-specs.ts'
import { RESEAL_RETRY_MAX_MS, RESEAL_RETRY_MIN_MS } from '../limits.ts'

const TIMERS = { backoffMinMs: RESEAL_RETRY_MIN_MS, backoffMaxMs: RESEAL_RETRY_MAX_MS }

/** Keys that one transaction writes or removes. */
const KEYS_AT_ONCE = 100

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly keys: ClusterKeys
  readonly sealedSpecs: SealedSpecs
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** Runs while this node leads. */
export class Resealing {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  #undo: () => void = () => {}
  /** Services whose sealed environment no entry holds. */
  readonly #tooLarge = new Set<string>()

  constructor(components: Components) {
    this.#components = components
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () =>
        !this.#stop.signal.aborted && nextStep(components, this.#tooLarge) !== undefined,
      attempt: () => this.#attempt(),
    })
  }

  start(): void {
    const { store } = this.#components
    this.#undo = store.onCommit((commit) => {
      if (mayMatter(store, commit)) this.#loop.scheduleWithin(0)
    })
    this.#loop.scheduleWithin(0)
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#stop.abort(new SwarmError('NOT_LEADER', 'node: no longer leads'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  async #attempt(): Promise<void> {
    const { log } = this.#components
    try {
      for (;;) {
        const step = nextStep(this.#components, this.#tooLarge)
        if (step === undefined) return
        await this.#take(step)
      }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      if (this.#stop.signal.aborted) return
      // Somebody else wrote one of the objects: the next look begins with what is there then.
      if (isSwarmError(error, 'OUT_OF_SEQUENCE')) this.#loop.scheduleWithin(0)
      else log.warn({ err: errorText(error) }, 'could not seal the swarm’s secrets anew yet')
    }
  }

  async #take({ name, service, actions }: ResealingStep): Promise<void> {
    const { proposer, log } = this.#components
    try {
      await proposer.propose(actions(), { signal: this.#stop.signal })
      log.debug({ step: name }, 'sealed anew')
    } catch (error) {
      if (service === undefined || !isSwarmError(error, 'INVALID_ARGUMENT')) throw error
      this.#tooLarge.add(service)
      log.warn({ service, err: errorText(error) }, 'an environment stays in clear text')
    }
  }
}

/** Tasks change often, and matter only while some have clear text. */
function mayMatter(store: StoreView, commit: Commit): boolean {
  if (commit.type === 'restored') return true
  const isMigrating = store.cluster()?.clearUntil === undefined
  return isMigrating || commit.changes.some(({ table }) => table !== 'tasks')
}

/** The first thing that is to be done. */
export function nextStep(
  components: Pick<Components, 'store' | 'keys' | 'sealedSpecs'>,
  tooLarge: ReadonlySet<string> = new Set(),
): ResealingStep | undefined {
  const { store, keys } = components
  const cluster = store.cluster()
  if (cluster === undefined || !features(store).managerKeys) return undefined
  if (keys.dataKey(store) === undefined) return undefined
  const isUnkeyed = store.list('nodes').some((node) => {
    return node.spec.Role === 'manager' && store.get('managerKeys', node.id) === undefined
  })
  const former = store.list('managerKeys').filter(({ id }) => {
    return store.get('nodes', id)?.spec.Role !== 'manager'
  })
  if (isUnkeyed || former.length > 0) {
    const without = former.map(({ id }) => id)
    return { name: 'data key', actions: () => keys.rekeyed(store, { without }) }
  }
  if (cluster.clearUntil !== undefined) return keyStep(components)
  return clearTextStep(components, cluster, tooLarge) ?? keyStep(components)
}

function keyStep({ store, keys, sealedSpecs }: Pick<Components, 'store' | 'keys' | 'sealedSpecs'>) {
  const rows = store.list('keys')
  const outdated = rows.filter((row) => !keys.isCurrent(store, row)).slice(0, KEYS_AT_ONCE)
  if (outdated.length > 0) {
    return { name: 'keys', actions: () => outdated.map((row) => sealedSpecs.resealedKey(row)) }
  }
  const unneeded = unneededKeys(store, rows).slice(0, KEYS_AT_ONCE)
  if (unneeded.length > 0) return { name: 'unneeded keys', actions: () => unneeded.map(removalOf) }
  if (keys.secrets(store).formerDataKeys.length === 0) return undefined
  return { name: 'former data keys', actions: () => [keys.withoutFormer(store)] }
}

function removalOf({ id, meta }: SealedKey): Action {
  return { type: 'remove', table: 'keys', id, version: meta.version }
}

/** Those that no secret, no service and, which is looked at last, no task has a box for. */
function unneededKeys(store: StoreView, rows: readonly SealedKey[]): readonly SealedKey[] {
  const ofSecrets = store.list('secrets').map(({ keyId }) => keyId)
  const ofServices = store.list('services').flatMap(templatesOf).flatMap(keyIdsOf)
  const needed = new Set([...ofSecrets, ...ofServices])
  const candidates = rows.filter(({ id }) => !needed.has(id))
  if (candidates.length === 0) return []
  const ofTasks = new Set(store.list('tasks').flatMap(({ spec }) => keyIdsOf(spec)))
  return candidates.filter(({ id }) => !ofTasks.has(id))
}
