/** Finds the stacks whose last deployment has not succeeded. */
import type { Problem } from '../../api/problems/problem.ts'
import { nameList } from '../../base/wording.ts'
import { waitText } from '../../stack/wait-text.ts'
import { isActive, isSuccess, type Deployment } from '../../store/tables/deployments.ts'
import type { DeploymentWait } from '../../store/tables/deployments.ts'
import type { StoreView } from '../../store/view.ts'
import { lastStarted, queueOf, servicesOf } from './history.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { serviceState } from '../../control/state/service-state.ts'

type Finding = Pick<Problem, 'Reason' | 'Advice' | 'AwaitedTask' | 'Intended'>

export function deploymentProblems(store: StoreView): Problem[] {
  const stacks = new Set(store.list('deployments').map(({ stack }) => stack))
  return [...stacks].flatMap((stack) => {
    const deployment = queueOf(store, stack)[0] ?? lastStarted(store, stack)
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
  const cancel = `to stop it: skein stack cancel ${stack}`
  const advice: Partial<Record<DeploymentWait['For'], string>> = {
    promotion: `to continue: skein service promote ${wait?.Service}`,
    upload: 'if its client is gone, deploy the stack again',
  }
  const next = (wait && advice[wait.For]) ?? `to follow it: skein stack attach ${stack}`
  return {
    Reason: `${subjectOf(deployment)} is ${waitText(wait)}${remainder(deployment)}`,
    Advice: `${next}; ${cancel}`,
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
  if (servicesOf(store, stack).length === 0 || isResolved(store, deployment)) return undefined
  const [reason = ''] = state === 'failed' ? (progress.Result?.Reasons ?? []) : []
  const cause = reason && `: ${reason.replace(/\.$/, '')}`
  const outcome = progress.ServiceIDs === undefined ? 'stopped halfway' : 'did not converge'
  return {
    Reason: `${subjectOf(deployment)} ${outcome}${cause}${remainder(deployment)}`,
    Advice: `deploy the stack again, or return to the last version: skein stack rollback ${stack}`,
  }
}

/**
 * Whether nothing is left of the failure: another tool has since updated the services that were
 * left out, and those that failed have come to work, as when a missing node has returned.
 */
function isResolved(store: StoreView, { progress, meta }: Deployment): boolean {
  const { Remaining: names, ServiceIDs: ids, Result: result } = progress
  if (ids === undefined) {
    const isUpdated = (name: string): boolean =>
      (store.find('services', 'name', name)[0]?.specVersion ?? 0) > meta.version
    return names.length > 0 && names.every(isUpdated)
  }
  return (result?.Culprits ?? []).every(({ ServiceID: id }) => {
    const service = store.get('services', id)
    if (service === undefined) return true
    const { phase, failure } = serviceState(store, service)
    return failure === undefined && (phase === 'converged' || phase === 'scheduled')
  })
}
