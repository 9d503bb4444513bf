/** Applies `docker update` to a standalone container's settings. */
import type {
  ContainerChanges,
  ContainerCreateRequest,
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
  return {
    ...request,
    restart,
    spec: { ...request.spec, Resources },
    local: { ...request.local, limits: { ...request.local.limits, ...limits } },
    asked: { ...request.asked, hostConfig: { ...request.asked.hostConfig, ...asked } },
  }
}

/** Whether the cgroup of a running container has to be updated. */
export function changesLimits({ resources, limits }: ContainerChanges): boolean {
  const groups = [resources?.Limits, resources?.Reservations, limits]
  return groups.some((group) => Object.keys(group ?? {}).length > 0)
}
