/** Carries out a deployment that returns a stack to its state before its last change. */
import { isJob } from '../../api/problems/task-history.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import { isSwarmError } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import { DeploymentStop, resultOf } from '../../stack/result.ts'
import { restoreRecord } from '../../stack/rollback/bundle-record.ts'
import { Rollback } from '../../stack/rollback/rollback.ts'
import { StepWaits } from '../../stack/step-waits.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { channelId } from '../../store/tables/channels.ts'
import { converge } from './convergence.ts'
import type { StoredRequest } from './request.ts'
import { undoneBy, type Undone } from './rollback-point.ts'
import type { Run } from './run.ts'

export async function rollBackStack(run: Run, request: StoredRequest): Promise<void> {
  const { store, name, api, context, components } = run
  const undone = undoneBy(store, name, request)
  const [{ point }] = undone
  const changes = undone.flatMap((each) => each.point.changes)
  const { ownedLabels } = run
  const write: Run['write'] = (derive) => run.write(derive)
  const rollback = new Rollback(
    {
      ...components,
      ...context,
      name,
      api,
      write,
      ownedLabels,
      isUnattended: request.Unattended === true,
    },
    { ...point, changes },
  )
  if (!run.hasStarted) {
    await assertKeyMayRestore(run, point.specs)
    // A channel rolls back a migration that hangs.
    if (request.Unattended !== true)
      await spareMigrations(run, request, await rollback.affectedServices())
    if (run.isInterrupted) throw new DeploymentStop(resultOf('interrupted', 'Nothing was changed.'))
    announce(run, request, undone)
    run.update({ Undoes: undone.map(({ number }) => number) })
    await run.start(point.specs.map(({ Name }) => Name))
  }
  // The policy accepts the images of the recorded bundle.
  for (const { bundle: digest = '' } of undone.map((each) => each.point))
    await run.write(() => restoreRecord(store, name, { digest, record: point.record }))
  const ids = await rollback.restore()
  Object.assign(ownedLabels, point.ownedLabels)
  const result = await converge(run, ids, request)
  if (result?.Kind !== 'interrupted') await rollback.removeAddedObjects()
  const { faults } = rollback
  await run.end(
    faults.length === 0 ? result : resultOf('failed', ...faults, ...(result?.Reasons ?? [])),
    () => undone.map(({ id }) => ({ type: 'remove', table: 'deploymentData', id })),
  )
}

/** Each step is checked too, but a refusal there would leave the stack half restored. */
async function assertKeyMayRestore(
  { store, record }: Run,
  specs: readonly ServiceSpec[],
): Promise<void> {
  if (record.keyId === undefined) return
  const { KeyScope } = await import('../../policy/deploy-keys/key-scope.ts')
  const { assertStacksConfined, serviceExcesses } =
    await import('../../policy/deploy-keys/profile.ts')
  try {
    const scope = KeyScope.of(store, record.keyId)
    assertStacksConfined(scope)
    for (const spec of specs)
      scope.assertGranted(`restore service ${spec.Name}`, serviceExcesses(scope, spec))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw new DeploymentStop(
      resultOf('failed', ...error.message.split('\n'), 'Nothing was changed.'),
    )
  }
}

async function spareMigrations(
  run: Run,
  request: StoredRequest,
  affected: ServiceJson[],
): Promise<void> {
  const waits = new StepWaits(run.context, request, () => affected.map(({ Spec }) => Spec.Name))
  for (const job of affected.filter(isJob)) await waits.forMigration(job)
}

function announce({ context, store, name }: Run, request: StoredRequest, undone: Undone[]): void {
  const numbers = nameList(
    undone.map(({ number }) => String(number)),
    undone.length,
  )
  context.print(
    `Rolling back ${undone.length === 1 ? 'deployment' : 'deployments'} ${numbers} of ${name}`,
  )
  if (request.Unattended === true) return
  context.warn('A rollback does not undo migrations, or any other change to the data in volumes.')
  if (store.get('channels', channelId(name))?.spec.Paused !== false) return
  context.warn(
    `Stack ${name} follows a channel, which will apply its newest version again. To prevent ` +
      `that: skein bundle pause ${name}`,
  )
}
