/**
 * The settings with which `skein deploy` gives services what Compose has on a single host
 * (docs/internals/volumes.md#bind-mounts). They are labels and driver options because the docker
 * CLI drops unknown fields when it updates a service.
 */
import type { MountSpec, NetworkAttachment, ServiceSpec, TaskSpec } from './spec.ts'

/** Names the service whose network stack the tasks use. */
export const NETWORK_OWNER_LABEL = 'skein.network-of'

export const SINGLE_HOST_LABELS = [
  {
    label: NETWORK_OWNER_LABEL,
    effect: "Runs the tasks in the network stack of this service's task on their node.",
    accepts: (value: string): boolean => /^[\w-]+$/.test(value),
    expected: 'the name of a service',
  },
] as const

/** Driver options that give a service a fixed address on one of its networks. */
export const ADDRESS_OPTIONS = { ipv4: 'skein.ipv4_address', ipv6: 'skein.ipv6_address' } as const

/** Starts the name of a group's anchor, an empty volume that makes its services partners. */
export const GROUP_PREFIX = 'skein-group_'

/** A label of a group's anchor, with the ID of the node on which the group first starts. */
export const FIRST_NODE_LABEL = 'skein.group.node'

export function isGroupAnchor(volume: string | undefined): boolean {
  return volume?.startsWith(GROUP_PREFIX) === true
}

/** Whether a slot has no data, and stays on its node only for the sake of its group. */
export function hasOnlyAnchors({ volumes }: { readonly volumes: readonly string[] }): boolean {
  return volumes.every(isGroupAnchor)
}

export function groupAnchorsOf({ ContainerSpec }: TaskSpec): MountSpec[] {
  return (ContainerSpec.Mounts ?? []).filter(({ Source }) => isGroupAnchor(Source))
}

export function firstNodeOf(anchor: MountSpec): string | undefined {
  return anchor.VolumeOptions?.Labels?.[FIRST_NODE_LABEL]
}

export function attachmentsOf(spec: ServiceSpec): readonly NetworkAttachment[] {
  return spec.TaskTemplate.Networks ?? spec.Networks ?? []
}
