/** Reports the nodes that have not received a service's update. */
import { isCanaryNode } from '../../control/model/canaries.ts'
import { nodesOfTasks, outstandingNodes, outstandingText } from '../../control/state/late-slots.ts'
import { isDirty } from '../../control/state/outdated-tasks.ts'
import { isJob } from '../../control/model/service-mode.ts'
import { dependencyWaits } from '../../control/state/site-dependencies.ts'
import { CANARY_LABEL } from '../../store/specs/canary-labels.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import { acceptsNewTasks, type Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'
import type { ServiceHealth } from './service-problems.ts'
import type { TracedProblem } from './traced-problems.ts'

/** Old tasks run during a download, so the replica count does not show an unfinished update. */
export function updateHealth(store: StoreView, service: Service): ServiceHealth {
  const { Name: name } = service.spec
  const waits = dependencyProblems(store, service)
  if (service.canary !== undefined) {
    const canary = canaryProblem(store, service)
    const others = waits.filter(({ Kind }) => Kind !== canary.Kind)
    return { isConverged: false, problems: [canary, ...others] }
  }
  if (waits.length > 0) return { isConverged: false, problems: waits }
  const late = outstandingNodes(store, service)
  if (service.updateStatus?.state.endsWith('paused') === true) {
    const Advice = `to resume the update: skein service update ${name}`
    return { isConverged: false, problems: outstanding(service, late, { Advice }) }
  }
  const away = late.filter((node) => !acceptsNewTasks(node))
  const updating = (isRollingOut(service) ? outdatedNodes(store, service) : late).filter(
    acceptsNewTasks,
  )
  const problems =
    away.length > 0
      ? outstanding(service, away, {
          Advice: 'each node is updated once it is ready and active; see: skein node ls',
          ...(away.every(({ status }) => status.state !== 'down') && { Intended: true }),
        })
      : outstanding(service, updating, {
          Advice: `the update is in progress; see: skein service ps ${name}`,
          Intended: true,
        })
  return { isConverged: updating.length === 0, problems }
}

function dependencyProblems(store: StoreView, service: Service): TracedProblem[] {
  const waits = dependencyWaits(store, service)
  const [first] = waits
  if (first === undefined) return []
  const subject = { SubjectID: service.id, Subject: service.spec.Name, State: 'waiting' }
  const Reason = waits.map(({ reason }) => reason).join('; ')
  return [{ Kind: 'update-outstanding', ...subject, Reason, Advice: first.advice }]
}

/** Waiting for canaries is intended, unless they cannot pass. A failed one is `rollout-failed`. */
function canaryProblem(store: StoreView, service: Service): TracedProblem {
  const { id, spec, canary, updateStatus } = service
  const { Name: name } = spec
  const found = {
    SubjectID: id,
    Subject: name,
    State: 'canary',
    Reason: updateStatus?.message ?? 'updating the canaries',
  }
  if (canary?.state === 'offline' || canary?.state === 'unmatched') {
    const remedy =
      canary.state === 'offline' ? 'bring the nodes back' : `change the label ${CANARY_LABEL}`
    const Advice = `${remedy}, or continue without canaries: skein service promote --force ${name}`
    const dependsOn = canary.state === 'offline' ? absentCanaries(store, service) : []
    return { Kind: 'canary-blocked', ...found, Advice, dependsOn }
  }
  const Advice =
    canary?.state === 'waiting'
      ? `to update the other tasks now: skein service promote ${name}`
      : `the update is in progress; see: skein service ps ${name}`
  return { Kind: 'update-outstanding', ...found, Advice, Intended: true }
}

/** Until the leader marks a node as down, the store does not show which one is silent. */
function absentCanaries(store: StoreView, service: Service): string[] {
  const nodes = nodesOfTasks(store, store.find('tasks', 'serviceId', service.id)).filter(
    (node) => node.spec.Availability !== 'drain' && isCanaryNode(service, node),
  )
  const away = nodes.filter((node) => !acceptsNewTasks(node))
  return (away.length > 0 ? away : nodes).map(({ id }) => id)
}

/** A job has no rolling updates, so the status that a rollback gives it never changes. */
function isRollingOut({ spec, updateStatus }: Service): boolean {
  const { state } = updateStatus ?? {}
  return !isJob(spec) && (state === 'updating' || state === 'rollback_started')
}

function outdatedNodes(store: StoreView, service: Service): Node[] {
  const tasks = shownTasks(store.find('tasks', 'serviceId', service.id)).filter(
    (task) => task.status.state === 'running' && isDirty(store, service, task),
  )
  return nodesOfTasks(store, tasks)
}

function outstanding(
  { id, spec }: Service,
  nodes: readonly Node[],
  fields: Pick<Problem, 'Advice' | 'Intended'>,
): TracedProblem[] {
  if (nodes.length === 0) return []
  const subject = { SubjectID: id, Subject: spec.Name, State: 'outdated' }
  const dependsOn = nodes.filter(({ status }) => status.state === 'down').map((node) => node.id)
  const Reason = outstandingText(nodes)
  return [{ Kind: 'update-outstanding', ...subject, Reason, ...fields, dependsOn }]
}
