/**
 * Decides which tasks get a copy of their node's labels when they are assigned. With that copy, the
 * leader and every node expand a task's templates in the same way for as long as the task exists,
 * so a relabelled node cannot restart it on another volume.
 */
import { features } from '../../store/features.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'

/** The results for each spec, which all replicas of a service share. */
const READS_LABELS = new WeakMap<TaskSpec, boolean>()

/** May return true for a task whose templates read no node label, which only costs a few bytes. */
export function mayReadNodeLabels(plan: Plan, task: Task): boolean {
  const known = READS_LABELS.get(task.spec)
  if (known === false || !features(plan.store).nodeLabelTemplates) return false
  const reads = known ?? examine(plan, task)
  READS_LABELS.set(task.spec, reads)
  return reads
}

function examine(plan: Plan, task: Task): boolean {
  const container = plan.fullyDecrypted(task).spec.ContainerSpec
  const { Hostname, Env, Mounts } = container
  const text = JSON.stringify([Hostname, Env, Mounts])
  if (text.includes('nodeLabel') || (text.includes('.Node') && text.includes('.Labels')))
    return true
  // This leader cannot read the environment yet.
  if (Env === undefined && task.spec.ContainerSpec.SealedEnv !== undefined) return true
  return fileReferences(container).some(
    ({ kind, id }) => plan.store.get(`${kind}s`, id)?.spec.Templating?.Name === 'golang',
  )
}
