/**
 * While a release is being rolled out, nodes must be able to return to the previous one. Every
 * automatic change that the previous release could not read or undo therefore waits for
 * {@link suspendingRollout} to return undefined: the format switch (`format-switch.ts`) and all
 * data migrations (`migrations.ts`).
 */
import { preconditionError } from '../../base/errors.ts'
import { ROLLOUT_ID, isAtLeast, type ReleaseRollout } from '../../store/tables/release-rollout.ts'
import type { Change, StoreView } from '../../store/view.ts'

type Store = Pick<StoreView, 'get' | 'list'>

/** Returns the rollout if it suspends the format switch and data migrations. */
export function suspendingRollout(store: Store): ReleaseRollout | undefined {
  const rollout = store.get('releaseRollouts', ROLLOUT_ID)
  if (rollout === undefined) return undefined
  // A node on trial already announces its new formats, but may still roll back.
  if (rollout.turn !== undefined) return rollout
  if (rollout.unconfirmed?.some((id) => store.get('nodes', id) !== undefined)) return rollout
  if (rollout.state === 'succeeded') return undefined
  if (rollout.state !== 'cancelled') return rollout
  // The operator may be taking the upgraded nodes back, or upgrading the others by hand.
  const isUpgraded = store
    .list('nodes')
    .map(({ description }) => isAtLeast(description.engineVersion, rollout.version))
  return isUpgraded.includes(true) && isUpgraded.includes(false) ? rollout : undefined
}

/** Whether {@link suspendingRollout} may give a different result after the change. */
export function mayEndSuspension({ table, before, after }: Change): boolean {
  if (table !== 'nodes') return table === 'releaseRollouts'
  return before?.description.engineVersion !== after?.description.engineVersion
}

/**
 * Checks an operator's request to raise the format. `force` overrides a stopped or cancelled
 * rollout, but not one in which a node may be on trial.
 * @throws FAILED_PRECONDITION
 */
export function assertMayRaiseFormat(store: Store, { force }: { readonly force: boolean }): void {
  const rollout = suspendingRollout(store)
  if (rollout === undefined) return
  const isBusy = rollout.state === 'running' || rollout.turn !== undefined
  if (force && !isBusy) return
  const subject = `swarm: the upgrade to Skein ${rollout.version}`
  throw preconditionError(
    isBusy
      ? `${subject} is in progress, and nodes could not roll back after a change of format; ` +
          'wait for it to end: skein swarm upgrade --watch'
      : `${subject} is unfinished, and nodes could not go back after a change of format; ` +
          'see skein swarm upgrade --status, or give up going back: --force',
  )
}
