/**
 * Lets a channel wait for its stack and roll it back by itself, as release 0.4.0 does. This is
 * needed until the swarm has switched to format 5, and can record deployments.
 */
import type { ObjectChangeJson } from '../../../api/dry-run/prediction-json.ts'
import { steadyWallClock } from '../../../base/clock.ts'
import { watchServices } from '../../../stack/progress/service-watch.ts'
import { convergenceResult, resultOf } from '../../../stack/result.ts'
import { completeRecord, restoreRecord } from '../../../stack/rollback/bundle-record.ts'
import { Rollback } from '../../../stack/rollback/rollback.ts'
import { currentStack, sealStack, unsealStack } from '../../../stack/rollback/saved-stack.ts'
import { convergenceWait } from '../../../stack/step-waits.ts'
import type { RollbackPoint } from '../../../store/tables/channels.ts'
import type { DeploymentResult } from '../../../store/tables/deployments.ts'
import { putAction, type Action } from '../../../store/transactions/transaction.ts'
import type { Session } from './session.ts'

/**
 * Resolves to a function that derives the actions. An interrupted update keeps its saved state,
 * even if it continues with another bundle.
 */
export async function saveRollbackPoint(
  session: Session,
  predicted: readonly ObjectChangeJson[],
): Promise<() => Action[]> {
  const { store, id, name } = session
  const earlier = store.get('rollbackPoints', id)
  const saved =
    earlier === undefined
      ? await currentStack(session, { record: completeRecord(store, name), changes: [] })
      : unsealStack(earlier)
  const added = predicted.map(({ Action, Kind, Name }) => `${Action} ${Kind} ${Name}`)
  const object = {
    id,
    ...sealStack({ ...saved, changes: [...new Set([...saved.changes, ...added])] }),
  }
  return () => [putAction('rollbackPoints', object, store.get('rollbackPoints', id))]
}

/** Undoes the update to the bundle `digest`. Resolves to what could not be restored. */
export async function rollBack(
  session: Session,
  point: RollbackPoint,
  digest: string,
): Promise<readonly string[]> {
  const { store, name, api, context, components } = session
  const saved = unsealStack(point)
  const { record } = saved
  if (![digest, record?.digest].includes(session.applied?.digest))
    return ['another bundle has been applied by hand']
  // The policy accepts the images of the recorded bundle.
  await session.write(() => restoreRecord(store, name, { digest, record }))
  const write: Session['write'] = (derive) => session.write(derive)
  const access = {
    ...components,
    ...context,
    store,
    name,
    api,
    write,
    ownedLabels: {},
    isUnattended: true,
  }
  const rollback = new Rollback(access, saved)
  const result = await awaitServices(session, await rollback.restore(), { isRollback: true })
  await rollback.removeAddedObjects()
  return [...result.Reasons, ...rollback.faults]
}

/** @throws CommandError if a service has been removed */
export async function awaitServices(
  session: Session,
  ids: readonly string[],
  { isRollback }: { readonly isRollback: boolean },
): Promise<DeploymentResult> {
  if (ids.length === 0) return resultOf('ready')
  const { components, channel } = session
  const context = { ...session.context, now: steadyWallClock(components.clock) }
  const rules = { ids, isRollback, timeoutMs: channel.spec.TimeoutMs, isUnattended: true }
  for await (const observation of watchServices(context, rules, components.signal)) {
    const result = convergenceResult(observation, { ...rules, nowMs: context.now() })
    if (result !== undefined && result.Kind !== 'unpromoted') return result
    session.showWait(convergenceWait(observation))
  }
  throw components.signal.reason
}
