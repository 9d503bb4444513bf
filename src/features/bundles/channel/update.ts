/**
 * Carries out a channel's update. Its phase is in the store, so the next leader continues it.
 *
 *   deploying ◄─► converging ──► applied
 *       └─────────────┴──► reverting ──► failed or postponed
 */
import { at } from '../../../base/assert.ts'
import { CommandError } from '../../../base/command-error.ts'
import { errorText } from '../../../base/errors.ts'
import { EXIT_AWAITING_PROMOTION } from '../../../stack/progress/canary-progress.ts'
import { ProgressTimeoutError } from '../../../stack/progress/progress-timeout.ts'
import type { Service } from '../../../store/tables/services.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import type {
  ChannelResult,
  ChannelStatus,
  ChannelUpdate,
  UpdatePhase,
} from '../../../store/tables/channels.ts'
import { shouldRun } from '../../../control/model/task-state.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { deployBundle, importBundle, needsDeployment } from '../application.ts'
import type { BundlePlan } from '../plan.ts'
import { awaitServices, type Failure } from './convergence.ts'
import { withOutstanding } from './outstanding.ts'
import { rollBack, saveRollbackPoint } from './rollback.ts'
import type { Session } from './session.ts'
import { Setback, isOperational, isRejection } from './setback.ts'

/** The number of failed bundles that are remembered. */
const FAILED_MAX = 32

/** Tasks have no error codes, and a job can report a full disk only in its output. */
const FULL_DISK = /no space left on device|ENOSPC|disk is full/i

/** The end of a deployment's error quotes a task's output, and has advice for the CLI. */
const DETAILS =
  /\n(?:Output of|The output|Last log|The task logged|Its logs|It continues|The deployment)[^]*/

export async function startUpdate(
  session: Session,
  plan: BundlePlan,
  revision: number,
): Promise<void> {
  const {
    context,
    components: { signal },
  } = session
  const { digest, manifest } = plan.bundle
  const onProgress = (progress: Session['progress']): void => void (session.progress = progress)
  for (const warning of await importBundle(context, plan, { signal, onProgress }))
    context.warn(warning)
  const { spec, status } = session.channel
  if (spec.Paused && status.update === undefined) throw new CommandError('the channel is paused')
  const attempt = {
    version: manifest.version,
    digest,
    revision,
    hasRelease: plan.release !== undefined,
  }
  await session.setStatus(
    () => ({ update: { ...attempt, phase: 'deploying' }, unreachable: undefined }),
    await saveRollbackPoint(session, plan.prediction.Objects),
  )
  const update = { ...attempt, ...(await deploy(session, plan)) }
  await session.setStatus(() => ({ update }))
}

/** Resolves to the next phase. */
async function deploy(session: Session, plan: BundlePlan): Promise<UpdatePhase> {
  try {
    const ids = await deployBundle(session.context, plan)
    return { phase: 'converging', serviceIds: needsDeployment(plan) ? ids : [], isPartial: false }
  } catch (error) {
    session.components.signal.throwIfAborted()
    if (!isOperational(error)) throw error
    const canaries = servicesOf(session).filter(({ canary }) => canary !== undefined)
    const text = errorText(error)
    const isBlocked = canaries.some(
      ({ canary }) => canary?.state === 'offline' || canary?.state === 'unmatched',
    )
    const needsPromotion =
      error instanceof CommandError && error.exitCode === EXIT_AWAITING_PROMOTION
    const isTimeout = error instanceof ProgressTimeoutError
    if (needsPromotion || (isBlocked && isTimeout))
      return { phase: 'converging', serviceIds: canaries.map(({ id }) => id), isPartial: true }
    const isTemporary = !isRejection(error) || isSiteToBlame(session, { reason: text, isTimeout })
    return {
      phase: 'reverting',
      isTemporary,
      reason: session.publicText(text.replace(DETAILS, '')),
    }
  }
}

function servicesOf({ store, name }: Session): readonly Service[] {
  return store.list('services').filter(({ spec }) => spec.Labels?.[STACK_LABEL] === name)
}

/** Takes an update to its end, unless it is still being deployed, which needs the bundle. */
export async function finishUpdate(session: Session): Promise<void> {
  for (;;) {
    const { update } = session.channel.status
    if (update === undefined || update.phase === 'deploying') return
    await (update.phase === 'converging' ? converge(session, update) : revert(session, update))
  }
}

/** Rolls back the update that is still being deployed, if there is one. */
export async function abandonUpdate(session: Session, reason: string): Promise<void> {
  const { update } = session.channel.status
  if (update?.phase !== 'deploying') return
  await beginRollback(session, update, { reason, isTemporary: true })
  await finishUpdate(session)
}

async function beginRollback(
  session: Session,
  { version, digest, revision, hasRelease }: ChannelUpdate,
  { reason, isTemporary }: { readonly reason: string; readonly isTemporary: boolean },
): Promise<void> {
  const failure = { phase: 'reverting', isTemporary, reason: session.publicText(reason) } as const
  await session.setStatus(() => ({ update: { version, digest, revision, hasRelease, ...failure } }))
}

async function converge(
  session: Session,
  update: Extract<ChannelUpdate, { phase: 'converging' }>,
): Promise<void> {
  const { version, digest, revision, hasRelease, serviceIds } = update
  const failure = await awaitServices(session, serviceIds, { isRollback: false }).catch(removal)
  const isRemoved = serviceIds.some((id) => session.store.get('services', id) === undefined)
  if (isRemoved || session.applied?.digest !== digest) {
    // A rollback would undo what the operator has done.
    const message = `version ${version} was given up, because the stack was changed by hand`
    return await end(session, update, { outcome: 'failed', message })
  }
  if (failure !== undefined) {
    const isTemporary = isSiteToBlame(session, failure)
    return await beginRollback(session, update, { reason: failure.reason, isTemporary })
  }
  if (update.isPartial) {
    const rest = { version, digest, revision, hasRelease, phase: 'deploying' } as const
    return await session.setStatus(() => ({ update: rest }))
  }
  await session.write(() => markComplete(session, digest))
  const pendingRelease = hasRelease ? digest : undefined
  const message = withOutstanding(session, `version ${version} was applied`)
  await end(session, update, { outcome: 'applied', message }, { revision, pendingRelease })
}

function removal(error: unknown): Failure {
  if (error instanceof CommandError) return { reason: error.message, isTimeout: false }
  throw error
}

function markComplete({ applied }: Session, digest: string): Action[] {
  if (applied?.digest !== digest || applied.isIncomplete !== true) return []
  const { meta, isIncomplete: _isIncomplete, ...object } = applied
  return [{ type: 'update', table: 'bundles', object, version: meta.version }]
}

async function revert(
  session: Session,
  update: Extract<ChannelUpdate, { phase: 'reverting' }>,
): Promise<void> {
  const { version, reason, isTemporary } = update
  session.progress = { status: 'Rolling back' }
  const faults = await rollBack(session, update.digest)
  const ending =
    faults.length === 0
      ? 'was rolled back'
      : `was not fully rolled back (${session.publicText(faults.join('\n'))})`
  const verb = isTemporary ? 'could not start' : 'failed'
  const message = `version ${version} ${verb} and ${ending}: ${reason}`
  await end(session, update, { outcome: isTemporary ? 'postponed' : 'failed', message })
}

async function end(
  session: Session,
  { version, digest, revision }: ChannelUpdate,
  result: Pick<ChannelResult, 'outcome' | 'message'>,
  change: Partial<ChannelStatus> = {},
): Promise<void> {
  await session.report(
    { ...result, version, digest, revision },
    (channel) => {
      const isFinal = result.outcome === 'failed' && channel.revision === revision
      const failed = [...channel.status.failed, ...(isFinal ? [digest] : [])].slice(-FAILED_MAX)
      return { ...change, failed, update: undefined }
    },
    () => [{ type: 'remove', table: 'rollbackPoints', id: session.id }],
  )
}

/** Whether a disk is full, or the stack's tasks are waiting while a node is down. */
function isSiteToBlame(session: Session, { reason, isTimeout }: Failure): boolean {
  if (FULL_DISK.test(reason)) return true
  if (!isTimeout) return false
  const { store } = session
  const down = store.list('nodes').filter(({ status }) => status.state !== 'ready')
  return servicesOf(session)
    .flatMap(({ id }) => store.find('tasks', 'serviceId', id))
    .filter(shouldRun)
    .some(({ nodeId }) => down.some(({ id }) => nodeId === '' || nodeId === id))
}

/** Only starts the rollout, which has its own problems and rollback. */
export async function rollOutRelease(session: Session, { release }: BundlePlan): Promise<void> {
  const { context } = session
  if (release !== undefined) {
    session.progress = { status: `Starting the upgrade to Skein ${release.version}` }
    const { featureHooks } = await import('../../../cli/commands.ts')
    const output = {
      isTerminal: false,
      columns: 80,
      write: () => undefined,
      writeError: (text: string) => context.warn(text.trim()),
    }
    const command = { ...context, console: output, environment: {} }
    await at(featureHooks('rollOut'), 0)(command, release, { detach: true }).catch(
      (error: unknown) => {
        if (!isOperational(error)) throw error
        const subject = `its stack is applied, but Skein ${release.version} is not rolled out`
        throw new Setback('postponed', `${subject}: ${errorText(error)}`)
      },
    )
  }
  await session.setStatus(() => ({ pendingRelease: undefined, stuckAt: undefined }))
  const upgrade =
    release === undefined ? '' : `, and the upgrade to Skein ${release.version} has started`
  const message = `version ${session.applied?.version} was applied${upgrade}`
  session.conclude(withOutstanding(session, message), { isOk: true })
}
