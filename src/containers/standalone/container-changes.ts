/** How `docker update` changes a standalone container's settings. */
import type {
  ContainerChanges,
  ContainerCreateRequest,
} from '../../runtime/standalone-container.ts'

/** Applies `changes`; settings that they do not mention stay as they are. */
export function applyChanges(
  wish: ContainerCreateRequest,
  changes: ContainerChanges,
): ContainerCreateRequest {
  const { restart = wish.restart, resources, limits, asked } = changes
  const Resources = {
    Limits: { ...wish.spec.Resources?.Limits, ...resources?.Limits },
    Reservations: { ...wish.spec.Resources?.Reservations, ...resources?.Reservations },
  }
  return {
    ...wish,
    restart,
    spec: { ...wish.spec, Resources },
    local: { ...wish.local, limits: { ...wish.local.limits, ...limits } },
    asked: { ...wish.asked, hostConfig: { ...wish.asked.hostConfig, ...asked } },
  }
}

/** Whether the cgroup of a running container has to be updated. */
export function changesLimits({ resources, limits }: ContainerChanges): boolean {
  const groups = [resources?.Limits, resources?.Reservations, limits]
  return groups.some((group) => Object.keys(group ?? {}).length > 0)
}
