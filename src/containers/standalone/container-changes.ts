/** Applies `docker update` to a standalone container's settings. */
import { SwarmError } from '../../base/errors.ts'
import {
  assertConsistentLimits,
  type ContainerChanges,
  type ContainerCreateRequest,
} from '../../runtime/standalone-container.ts'

/** Applies `changes`. Settings that they do not mention stay as they are. */
export function applyChanges(
  request: ContainerCreateRequest,
  changes: ContainerChanges,
): ContainerCreateRequest {
  const { restart = request.restart, resources, limits, asked } = changes
  const Resources = {
    Limits: { ...request.spec.Resources?.Limits, ...resources?.Limits },
    Reservations: { ...request.spec.Resources?.Reservations, ...resources?.Reservations },
  }
  assertWithinSwapLimit(request, changes)
  const changed = {
    ...request,
    restart,
    spec: { ...request.spec, Resources },
    local: { ...request.local, limits: { ...request.local.limits, ...limits } },
    asked: { ...request.asked, hostConfig: { ...request.asked.hostConfig, ...asked } },
  }
  if (changesLimits(changes)) assertConsistentLimits(changed)
  return changed
}

/** The default swap limit follows the memory limit, but one that the user set does not. */
function assertWithinSwapLimit({ local }: ContainerCreateRequest, changes: ContainerChanges): void {
  const total = local.limits?.memoryAndSwap ?? 0
  const memory = changes.resources?.Limits?.MemoryBytes ?? 0
  if (changes.limits?.memoryAndSwap !== undefined || total <= 0 || memory <= total) return
  const reason = 'Memory limit should be smaller than already set memoryswap limit'
  throw new SwarmError('FAILED_PRECONDITION', `${reason}, update the memoryswap at the same time`)
}

/** Whether the cgroup of a running container has to be updated. */
export function changesLimits({ resources, limits }: ContainerChanges): boolean {
  const groups = [resources?.Limits, resources?.Reservations, limits]
  return groups.some((group) => Object.keys(group ?? {}).length > 0)
}
