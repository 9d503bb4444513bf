/** Decides whether a service can be rebalanced. */
import { REBALANCE_LABEL, rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import { isJob, serviceMode } from '../model/service-mode.ts'
import { formatVolumes, localMounts } from '../model/task-volumes.ts'

export const PAIRED_REASON = 'its replicas stay on the nodes that are paired with their standbys'

/** Returns why the service cannot be rebalanced, or undefined if it can. */
export function ineligibleReason(spec: ServiceSpec): string | undefined {
  if (isJob(spec)) return "a job's tasks run to completion where they started"
  if (serviceMode(spec) === 'global') return 'a global service already runs one task on each node'
  return wantsStandby(spec.Labels) ? PAIRED_REASON : localDataReason(spec.TaskTemplate)
}

/**
 * Returns why tasks with this spec must stay on their nodes, or undefined if they may move. The
 * scheduler does not track bind mounts, but a writable one may hold data, and rebalancing is never
 * worth losing it. The spec's volume options must be decrypted.
 */
export function localDataReason(spec: TaskSpec): string | undefined {
  const volumes = new Set(localMounts(spec).map(({ Source: source = '' }) => source))
  if (volumes.size > 0) {
    return `its replicas stay on the nodes that hold ${formatVolumes([...volumes])}`
  }
  const bind = (spec.ContainerSpec.Mounts ?? []).find(
    (mount) => mount.Type === 'bind' && mount.ReadOnly !== true,
  )
  if (bind === undefined) return undefined
  return (
    `its replicas stay on their nodes, because they may keep data in the bind mount ${bind.Source} ` +
    '(make the mount read-only to let them move)'
  )
}

/** Warns if a service asks for automatic rebalancing but cannot be rebalanced. */
export function rebalanceWarnings(spec: ServiceSpec): readonly string[] {
  const reason = rebalancesAutomatically(spec.Labels) ? ineligibleReason(spec) : undefined
  if (reason === undefined) return []
  return [`label ${REBALANCE_LABEL} has no effect on service ${spec.Name}: ${reason}`]
}
