/** Decides whether a service can be rebalanced. */
import { REBALANCE_LABEL, rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import { isJob, serviceMode } from '../model/service-mode.ts'
import { formatVolumes, localMounts } from '../model/task-volumes.ts'

/**
 * Returns why the service cannot be rebalanced, or undefined if it can. The scheduler does not
 * track bind mounts, but a writable one may hold data, and rebalancing is never worth losing it.
 * The spec's volume options must be decrypted.
 */
export function ineligibleReason(spec: ServiceSpec): string | undefined {
  if (isJob(spec)) return "a job's tasks run to completion where they started"
  if (serviceMode(spec) === 'global') return 'a global service already runs one task on each node'
  if (wantsStandby(spec.Labels))
    return 'its replicas stay on the nodes that are paired with their standbys'
  const volumes = new Set(localMounts(spec.TaskTemplate).map(({ Source: source = '' }) => source))
  if (volumes.size > 0) {
    return `its replicas stay on the nodes that hold ${formatVolumes([...volumes])}`
  }
  const bind = (spec.TaskTemplate.ContainerSpec.Mounts ?? []).find(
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
