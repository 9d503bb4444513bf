/**
 * Carries out a channel's update. It submits a deployment like any other client, and a rollback if
 * that fails. Its phase is in the store, so the next leader continues it.
 *
 *   deploying ◄─► converging ──► applied
 *       └─────────────┴──► reverting ──► failed or postponed
 */
import { taskError } from '../../../api/problems/task-history.ts'
import { at } from '../../../base/assert.ts'
import { CommandError } from '../../../base/command-error.ts'
import { errorText } from '../../../base/errors.ts'
import { identifierFrom, newIdentifier } from '../../../base/identifiers.ts'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import { isSiteAtFault } from '../../../control/state/site-fault.ts'
import { RecordedDeployment, hasEnded } from '../../../stack/recorded-deployment.ts'
import { isRejection } from '../../../stack/request-errors.ts'
import { DeploymentStop, resultOf } from '../../../stack/result.ts'
import { completeRecord, markComplete } from '../../../stack/rollback/bundle-record.ts'
import { restoreRecord } from '../../../stack/rollback/bundle-record.ts'
import { features } from '../../../store/features.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import type { ChannelResult, ChannelStatus } from '../../../store/tables/channels.ts'
import type { ChannelUpdate, UpdatePhase } from '../../../store/tables/channels.ts'
import type { DeploymentResult } from '../../../store/tables/deployments.ts'
import type { Service } from '../../../store/tables/services.ts'
import { deployBundle, importBundle, needsDeployment } from '../application.ts'
import type { BundlePlan } from '../plan.ts'
import { withOutstanding } from './outstanding.ts'
import type { Session } from './session.ts'
import { Setback, isOperational } from './setback.ts'
import { awaitServices, rollBack, saveRollbackPoint } from './unrecorded.ts'

/** The number of failed bundles that are remembered. */
const FAILED_MAX = 32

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
  for (const warning of await importBundle(context, plan, {
    signal,
    onProgress,
    source: 'channel',
  }))
    context.warn(warning)
  const { spec, status } = session.channel
  if (spec.Paused && status.update === undefined) throw new CommandError('the channel is paused')
  const isRecorded = features(session.store).deployments
  const attempt = {
    version: manifest.version,
    digest,
    revision,
    hasRelease: plan.release !== undefined,
    ...(isRecorded && { deploymentId: newIdentifier(session.components.random) }),
  }
  await session.setStatus(
    () => ({ update: { ...attempt, phase: 'deploying' }, unreachable: undefined }),
    isRecorded ? undefined : await saveRollbackPoint(session, plan.prediction.Objects),
  )
  const update = { ...attempt, ...(await deploy(session, plan, attempt.deploymentId)) }
  await session.setStatus(() => ({ update }))
}

const SUBMITTED = { phase: 'converging', serviceIds: [], isPartial: false } as const

/** Resolves to the next phase. */
async function deploy(session: Session, plan: BundlePlan, id?: string): Promise<UpdatePhase> {
  try {
    const {
      context,
      components: { signal },
    } = session
    // The images expire if another deployment holds this one up for long.
    const afterWait = () => importBundle(context, plan, { signal, source: 'channel' })
    const submission = await deployBundle(context, plan, { id, afterWait })
    if ('serviceIds' in submission)
      return { ...SUBMITTED, serviceIds: needsDeployment(plan) ? submission.serviceIds : [] }
    // The swarm has switched formats since the update began.
    if (id === undefined)
      return { ...SUBMITTED, serviceIds: (await submission.followSteps()) ?? [] }
    return SUBMITTED
  } catch (error) {
    session.components.signal.throwIfAborted()
    if (!isOperational(error)) throw error
    // The deployment was accepted, although the answer was lost.
    if (session.store.get('deployments', id ?? '') !== undefined) return SUBMITTED
    const kind = isRejection(error) ? 'failed' : 'outage'
    const result = error instanceof DeploymentStop ? error.result : resultOf(kind, errorText(error))
    if (result.Kind !== 'unpromoted') return await failure(session, result)
    const canaries = servicesOf(session).filter(({ canary }) => canary !== undefined)
    return { phase: 'converging', serviceIds: canaries.map((each) => each.id), isPartial: true }
  }
}

/** The version is not at fault if, for example, a disk is full or a node that it needs is down. */
async function failure(session: Session, result: DeploymentResult): Promise<UpdatePhase> {
  const { Kind: kind, Reasons: reasons, Culprits: culprits } = result
  const isTemporary =
    kind === 'outage' ||
    kind === 'undelivered' ||
    isSiteAtFault(session.store, servicesOf(session), { isTimeout: kind === 'timed-out' })
  const taskId = culprits[0]?.TaskID
  const task = taskId ? await session.api.task(taskId).catch(ignoreStatus(404)) : undefined
  const error = task === undefined || kind === 'timed-out' ? [] : [taskError(task)]
  const lines = [...reasons, ...error].map((line) => line.replace(/\.$/, ''))
  const reason = session.publicText(lines.join('\n'))
  return { phase: 'reverting', isTemporary, reason }
}

function servicesOf({ store, name }: Session): readonly Service[] {
  return store.list('services').filter(({ spec }) => spec.Labels?.[STACK_LABEL] === name)
}

/** Takes an update to its end, unless it is still being deployed, which needs the bundle. */
export async function finishUpdate(session: Session): Promise<void> {
  for (;;) {
    const { update } = session.channel.status
    if (update === undefined) return
    if (update.phase === 'reverting') await revert(session, update)
    else if (update.phase === 'converging') await converge(session, update)
    else if (session.store.get('deployments', update.deploymentId ?? '') === undefined) return
    else await enter(session, update, SUBMITTED)
  }
}

/** Rolls back the update that is still being deployed, if there is one. */
export async function abandonUpdate(session: Session, reason: string): Promise<void> {
  const { update } = session.channel.status
  if (update?.phase !== 'deploying') return
  const phase = { phase: 'reverting', isTemporary: true } as const
  await enter(session, update, { ...phase, reason: session.publicText(reason) })
  await finishUpdate(session)
}

async function enter(session: Session, update: ChannelUpdate, phase: UpdatePhase): Promise<void> {
  const { version, digest, revision, hasRelease, deploymentId } = update
  const attempt = { version, digest, revision, hasRelease, ...(deploymentId && { deploymentId }) }
  await session.setStatus(() => ({ update: { ...attempt, ...phase } }))
}

/** Follows a deployment to its end. Resolves to undefined if it is not on record. */
async function follow(session: Session, id = ''): Promise<DeploymentResult | undefined> {
  const { context, components, store } = session
  if (store.get('deployments', id) === undefined) return undefined
  const json = await context.client.request('GET /skein/deployments/{id}', { parameters: { id } })
  const deployment = new RecordedDeployment(context, json)
  while (!hasEnded(await deployment.refresh(components.signal))) {
    components.signal.throwIfAborted()
    const { Behind: behind, Wait: wait } = deployment.json
    if (behind === undefined) session.showWait(wait)
  }
  return deployment.result
}

async function converge(
  session: Session,
  update: Extract<ChannelUpdate, { phase: 'converging' }>,
): Promise<void> {
  const { version, digest, revision, hasRelease, serviceIds, deploymentId = '' } = update
  const { store, name } = session
  const result =
    (await follow(session, deploymentId)) ??
    (await awaitServices(session, serviceIds, { isRollback: false }).catch(removal))
  const deployed = Object.values(store.get('deployments', deploymentId)?.deployed ?? {})
  const ids = [...serviceIds, ...deployed.map(({ id }) => id)]
  const isRemoved = ids.some((id) => store.get('services', id) === undefined)
  if (isRemoved || result.Kind === 'interrupted' || session.applied?.digest !== digest) {
    // A rollback would undo what the operator has done.
    const message = `version ${version} was given up, because the stack was changed by hand`
    return await end(session, update, { outcome: 'failed', message })
  }
  if (result.Kind !== 'ready') return await enter(session, update, await failure(session, result))
  if (update.isPartial) return await enter(session, update, { phase: 'deploying' })
  for (const problem of result.Reasons) session.context.warn(problem)
  await session.write(() => markComplete(store, name, digest))
  const pendingRelease = hasRelease ? digest : undefined
  const message = withOutstanding(session, `version ${version} was applied`)
  await end(session, update, { outcome: 'applied', message }, { revision, pendingRelease })
}

function removal(error: unknown): DeploymentResult {
  if (error instanceof CommandError) return resultOf('failed', error.message)
  throw error
}

async function revert(
  session: Session,
  update: Extract<ChannelUpdate, { phase: 'reverting' }>,
): Promise<void> {
  const { version, digest, reason, isTemporary } = update
  session.progress = { status: 'Rolling back' }
  const point = session.store.get('rollbackPoints', session.id)
  const faults = await (point ? rollBack(session, point, digest) : undo(session, update))
  const ending =
    faults.length === 0
      ? 'was rolled back'
      : `was not fully rolled back (${session.publicText(faults.join('\n'))})`
  const verb = isTemporary ? 'could not start' : 'failed'
  const message = `version ${version} ${verb} and ${ending}: ${reason}`
  await end(session, update, { outcome: isTemporary ? 'postponed' : 'failed', message })
}

/** Has the leader roll back the update's deployment. Resolves to what could not be restored. */
async function undo(session: Session, update: ChannelUpdate): Promise<readonly string[]> {
  const { store, name, context, channel } = session
  const { digest, deploymentId: Undoes = '' } = update
  if (store.get('deployments', Undoes)?.ownedLabels === undefined) {
    // It has changed nothing but the record of the bundle.
    await session.write(() =>
      restoreRecord(store, name, { digest, record: completeRecord(store, name) }),
    )
    return []
  }
  const id = identifierFrom('rollback', Undoes)
  const request = {
    Waits: 'all',
    TimeoutMs: channel.spec.TimeoutMs,
    Unattended: true,
    Undoes,
  } as const
  try {
    await RecordedDeployment.submit(context, { name, id, request })
  } catch (error) {
    if (isRejection(error)) return [error.message]
    throw error
  }
  const result = await follow(session, id)
  return result === undefined || result.Kind === 'ready' ? [] : result.Reasons
}

async function end(
  session: Session,
  { version, digest, revision }: ChannelUpdate,
  result: Pick<ChannelResult, 'outcome' | 'message'>,
  change: Partial<ChannelStatus> = {},
): Promise<void> {
  const { store, id } = session
  await session.report(
    { ...result, version, digest, revision },
    (channel) => {
      const isFinal = result.outcome === 'failed' && channel.revision === revision
      const failed = [...channel.status.failed, ...(isFinal ? [digest] : [])].slice(-FAILED_MAX)
      return { ...change, failed, update: undefined }
    },
    () =>
      store.get('rollbackPoints', id) ? [{ type: 'remove', table: 'rollbackPoints', id }] : [],
  )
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
