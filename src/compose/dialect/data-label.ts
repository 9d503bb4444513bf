/** Decides which services of a project get a `skein.volumes` label that the file does not set. */
import { FILES_LABEL } from '../../store/specs/compose-mounts.ts'
import { impliedDataLabel } from '../../store/specs/data-policy.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { NOT_ON_DISK, PER_NODE } from '../../store/specs/local-volume.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import type { Labels } from '../../store/specs/spec.ts'
import type { Service, Stack } from '../schema.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'

export function dataLabel(service: Service, stack: Stack): Labels {
  const partners = partnersOf(service, stack)
  if (!needsLabel(service, partners, stack)) return {}
  // A change to the label would run a finished job again.
  const runsOnce = isJob(service) && !hasSchedule(service.deploy?.labels)
  return impliedDataLabel(
    { Labels: service.deploy?.labels },
    {
      partners: partners.map(({ deploy }) => ({ Labels: deploy?.labels })),
      canMove: !runsOnce && [service, ...partners].every((each) => canMove(each, stack)),
    },
  )
}

/** A lone replica with a volume needs the label, and so does any user of a local data folder. */
function needsLabel(service: Service, partners: readonly Service[], stack: Stack): boolean {
  const volumes = localVolumes(service, stack)
  if (!isJob(service) && hasOneSlot(service) && volumes.some(({ hasOptions }) => !hasOptions))
    return true
  // A job stays with the service. Its own pin would block a standby that is added later.
  const owners = partners.filter((partner) => !isJob(partner))
  return volumes.some(({ name, isFolder }) => {
    return isFolder && !owners.some((owner) => mountsAny(owner, stack, [name]))
  })
}

/** Returns the services that run on one node with `service`, because they share volumes. */
function partnersOf(service: Service, stack: Stack): Service[] {
  const candidates = Object.values(stack.services).filter((other) => {
    return hasOneSlot(service) && hasOneSlot(other) && isPerSite(other) === isPerSite(service)
  })
  const group = new Set([service])
  // Members that are added during the loop are visited too.
  for (const member of group) {
    const names = localVolumes(member, stack).map(({ name }) => name)
    for (const other of candidates) if (mountsAny(other, stack, names)) group.add(other)
  }
  return [...group].slice(1)
}

function canMove(service: Service, stack: Stack): boolean {
  if (isGlobal(service)) return false
  return localVolumes(service, stack).every(({ name, hasOptions }) => {
    return !hasOptions && !PER_NODE.test(name)
  })
}

function localVolumes({ volumes: mounts = [] }: Service, { volumes }: Stack) {
  return mounts.flatMap(({ type = 'volume', source, volume }) => {
    // A member of a group must not move for the sake of another, which does not copy its data.
    if (type !== 'volume' || !source || isGroupAnchor(source)) return []
    const { name = source, driver_opts: options } = volumes[source] ?? {}
    if (NOT_ON_DISK.test(options?.['type'] ?? '')) return []
    const isFolder = volume?.labels?.[FILES_LABEL] !== undefined
    return { name, isFolder, hasOptions: options !== undefined }
  })
}

function mountsAny(service: Service, stack: Stack, names: readonly string[]): boolean {
  return localVolumes(service, stack).some(({ name }) => names.includes(name))
}

function hasOneSlot(service: Service): boolean {
  return !isGlobal(service) && (service.deploy?.replicas ?? service.scale ?? 1) <= 1
}

function isPerSite({ deploy }: Service): boolean {
  return deploy?.labels?.[PER_SITE_LABEL] !== undefined
}

function isGlobal({ deploy }: Service): boolean {
  return deploy?.mode?.startsWith('global') === true
}

function isJob({ deploy }: Service): boolean {
  return deploy?.mode?.endsWith('-job') === true
}
