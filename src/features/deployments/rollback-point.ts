/** Saves the state of a stack before a deployment changes it, and finds it for a rollback. */
import type { DeploymentRequestJson } from '../../api/stacks/deployment-json.ts'
import { invalidArgument } from '../../base/errors.ts'
import { nounOf } from '../../control/commands/secret-commands.ts'
import type { StackPlan } from '../../stack/plan.ts'
import { completeRecord } from '../../stack/rollback/bundle-record.ts'
import { currentStack, sealStack, unsealStack } from '../../stack/rollback/saved-stack.ts'
import type { SavedStack } from '../../stack/rollback/saved-stack.ts'
import type { Step } from '../../stack/steps.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import { isActive } from '../../store/tables/deployments.ts'
import { sealedContent } from '../../store/tables/secrets.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStarted, historyOf, lastChange } from './history.ts'
import type { StoredRequest } from './request.ts'
import type { Run } from './run.ts'

/**
 * A point shares a transaction with its record.
 * @limit deployments Specs that are saved for a rollback, after compression. A larger stack is
 * deployed with a warning, and cannot be rolled back.
 */
const POINT_BYTES_MAX = 1024 * 1024

export interface RollbackPoint extends SavedStack {
  /** The digest of the bundle that the deployment applies. */
  readonly bundle: string | undefined
}

/** Resolves to a function that derives the actions. */
export async function savePoint(
  run: Run,
  { steps }: StackPlan,
  { Bundle: bundle }: StoredRequest,
): Promise<() => Action[]> {
  const { id, store, name, ownedLabels } = run
  const changes = steps.map(changeOf)
  const saved = await currentStack(run, { record: completeRecord(store, name), changes })
  const point: RollbackPoint = { ...saved, ownedLabels, bundle }
  const sealed = sealStack(point)
  if (sealedContent(sealed).length > POINT_BYTES_MAX) {
    run.context.warn(`Stack ${name} is too large to be saved, so this cannot be rolled back.`)
    return () => []
  }
  const files = saved.specs.flatMap(({ TaskTemplate }) =>
    fileReferences(TaskTemplate.ContainerSpec),
  )
  const fileIds = [...new Set(files.map((file) => file.id))]
  const images = saved.specs.map(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Image)
  const object = { id, deploymentId: id, fileIds, images, ...sealed }
  return () => [{ type: 'create', table: 'deploymentData', object }]
}

/** See `SavedStack.changes`. */
function changeOf(step: Step): string {
  if (step.type === 'prune') return `remove service ${step.current.Spec.Name}`
  if (step.type === 'prune-network') return `remove network ${step.spec.Name}`
  if (step.type === 'network') return `create network ${step.spec.Name}`
  const kind = step.type === 'secrets' || step.type === 'configs' ? nounOf(step.type) : 'service'
  return `${step.current === undefined ? 'create' : 'update'} ${kind} ${step.spec.Name}`
}

export function readPoint(store: StoreView, deploymentId: string): RollbackPoint | undefined {
  const data = store.get('deploymentData', deploymentId)
  return data && (unsealStack(data) as RollbackPoint)
}

export interface Undone {
  readonly id: string
  readonly number: number
  readonly point: RollbackPoint
}

/** Returns the deployments to undo, oldest first. @throws INVALID_ARGUMENT if there are none */
export function undoneBy(
  store: StoreView,
  stack: string,
  { Undoes }: DeploymentRequestJson,
): [Undone, ...Undone[]] {
  const last = historyOf(store, stack).findLast((each) => hasStarted(each) && !isActive(each.state))
  if (Undoes !== undefined && last?.id !== Undoes)
    throw invalidArgument(`stack ${stack} has been changed by another deployment since`)
  const candidates = Undoes === undefined || last === undefined ? lastChange(store, stack) : [last]
  const [first, ...rest] = candidates.flatMap(({ id, number }) => {
    const point = readPoint(store, id)
    return point === undefined ? [] : { id, number, point }
  })
  if (first !== undefined) return [first, ...rest]
  const advice = 'deploy the files that you want instead'
  throw invalidArgument(`stack ${stack} has no earlier version on record that worked; ${advice}`)
}
