/** Finds the stacks whose last deployment has not succeeded. */
import type { Problem } from '../../api/problems/problem.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { nameList } from '../../base/wording.ts'
import { waitText } from '../../stack/wait-text.ts'
import { isActive, isSuccess, type Deployment } from '../../store/tables/deployments.ts'
import type { DeploymentWait } from '../../store/tables/deployments.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStarted, historyOf, lastChange, queueOf, servicesOf } from './history.ts'
import { isResolved } from './outcome.ts'

type Finding = Pick<Problem, 'Reason' | 'Advice' | 'AwaitedTask' | 'Intended'>

export function deploymentProblems(store: StoreView): Problem[] {
  const stacks = new Set(store.list('deployments').map(({ stack }) => stack))
  return [...stacks].flatMap((stack) => {
    const deployment = queueOf(store, stack)[0] ?? historyOf(store, stack).findLast(isNoteworthy)
    if (deployment === undefined || isSuccess(deployment.state)) return []
    const { state, meta } = deployment
    const finding = isActive(state) ? unfinished(deployment) : stopped(store, deployment)
    if (finding === undefined) return []
    const subject = { SubjectID: identifierFrom('stack', stack), Subject: stack }
    const Since = isActive(state) ? meta.createdAt : meta.updatedAt
    return {
      Kind: 'deployment-incomplete',
      ...subject,
      State: isActive(state) ? 'deploying' : state,
      Since,
      ...finding,
    }
  })
}

function unfinished(deployment: Deployment): Finding {
  const { stack, meta, progress } = deployment
  const { Wait: wait, ServiceIDs: ids } = progress
  const advice: Partial<Record<DeploymentWait['For'], string>> = {
    promotion: `to continue: skein service promote ${wait?.Service}`,
    upload: `if its client is gone, deploy again, or stop it: skein stack cancel ${stack}`,
  }
  const Advice = (wait && advice[wait.For]) ?? `to follow it: skein stack attach ${stack}`
  return {
    Reason: `${subjectOf(deployment)} is ${waitText(wait)}${remainder(deployment)}`,
    Advice,
    // Each step restarts the delay of an alert.
    AwaitedTask: String(meta.version),
    // Once every change has been made, the services' own problems say what is missing.
    ...(ids !== undefined && { Intended: true }),
  }
}

function subjectOf({ number, user }: Deployment): string {
  return `deployment ${number}${user && ` by ${user}`}`
}

function remainder({ progress: { Remaining: names } }: Deployment): string {
  return names.length === 0 ? '' : `; not deployed: ${nameList(names)}`
}

function stopped(store: StoreView, deployment: Deployment): Finding | undefined {
  const { stack, state, progress } = deployment
  const isComplete = progress.ServiceIDs !== undefined
  if (isComplete && state !== 'failed') return undefined
  if (servicesOf(store, stack).length === 0 || isResolved(store, deployment)) return undefined
  const [reason = ''] = state === 'failed' ? (progress.Result?.Reasons ?? []) : []
  const cause = reason && `: ${reason.replace(/\.$/, '')}`
  const stop = hasStarted(deployment) ? 'stopped halfway' : 'could not start'
  const canUndo =
    hasStarted(deployment) && !deployment.isRollback && lastChange(store, stack).length > 0
  const undo = canUndo ? `, or return to the last version: skein stack rollback ${stack}` : ''
  const outcome = isComplete ? 'did not converge' : stop
  return {
    Reason: `${subjectOf(deployment)} ${outcome}${cause}${remainder(deployment)}`,
    Advice: `deploy the stack again${undo}`,
  }
}

/** Also counts a deployment that was refused when its turn came, because its client may be gone. */
function isNoteworthy(deployment: Deployment): boolean {
  return hasStarted(deployment) || (deployment.state === 'failed' && !deployment.isRollback)
}
