/** Decides whether a service may have standbys. Specs must have their volume options decrypted. */
import { posix } from 'node:path'
import { byName, nameList } from '../../base/wording.ts'
import { features } from '../../store/features.ts'
import { AUTOSCALE_LABEL } from '../../store/specs/autoscale-policy.ts'
import { isSystemPath } from '../../store/specs/compose-mounts.ts'
import { PIN_SETTING, dataPolicy } from '../../store/specs/data-policy.ts'
import { PER_NODE } from '../../store/specs/local-volume.ts'
import { SITE_LABEL, siteOf } from '../../store/specs/node-labels.ts'
import { PARTITION_LABEL, partitionContract } from '../../store/specs/partition-contract.ts'
import { VOLUMES_LABEL } from '../../store/specs/service-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { STANDBY_LABEL, standbyDelayMs, wantsStandby } from '../../store/specs/standby.ts'
import { FAILOVER_DELAY_LABEL } from '../../store/specs/volume-failover.ts'
import { TEMPLATED_VOLUME } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { isJob, replicasOf, serviceMode } from '../model/service-mode.ts'
import {
  driverOptions,
  hasOptions,
  localMounts,
  persistentMounts,
  volumeNames,
} from '../model/task-volumes.ts'
import { allowsNode, hasOneSlot } from './partners.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'

/** The most sites that a warning names. */
const SITE_NAMES_MAX = 10

const PER_SLOT = /\{\{(?:(?!\{\{)[^}])*\.Task\.Slot\b/

/**
 * Returns the takeover delay, or undefined if the service has no standbys. Older releases and
 * automatic rollbacks store the label unchecked, so it is ignored if anything contradicts it.
 */
export function allowedStandbyDelayMs(store: StoreView, spec: ServiceSpec): number | undefined {
  const delayMs = standbyDelayMs(spec.Labels)
  if (delayMs === undefined || !features(store).standbys) return undefined
  return standbyProblem(store, spec) === undefined ? delayMs : undefined
}

/** Returns why the spec conflicts with its own standbys, or with those of another service. */
export function standbyProblem(store: StoreView, spec: ServiceSpec): string | undefined {
  const conflict = wantsStandby(spec.Labels) ? ownConflict(spec) : undefined
  if (conflict !== undefined) return `label ${STANDBY_LABEL} cannot be used ${conflict}`
  return sharingProblem(store, spec)
}

function ownConflict(spec: ServiceSpec): string | undefined {
  const mode = serviceMode(spec)
  if (mode !== 'replicated') {
    const reason = isJob(spec) ? 'a job does not keep running' : 'every node already runs a task'
    return `in ${mode} mode, because ${reason}; use a replicated service, or remove the label`
  }
  const contract = partitionContract(spec.Labels)?.mode
  if (contract !== undefined) {
    const reason =
      contract === 'single'
        ? 'a standby promises at least one running copy, never at most one'
        : 'a standby has to run while its node is cut off'
    return `with ${PARTITION_LABEL}=${contract}, because ${reason}; remove one of the labels`
  }
  if (dataPolicy(spec).onLoss === 'wait') {
    const advice = `remove one of the labels, for example with --label-rm ${VOLUMES_LABEL}`
    return `with ${PIN_SETTING}, because a pinned task never changes nodes; ${advice}`
  }
  const bind = spec.TaskTemplate.ContainerSpec.Mounts?.find(writesToHost)
  if (bind !== undefined) {
    return (
      `with the writable bind mount ${bind.Source}, because only volumes are copied to a standby; ` +
      'use a named volume, or make the mount read-only'
    )
  }
  return localMounts(spec.TaskTemplate).flatMap((mount) => volumeConflict(spec, mount) ?? [])[0]
}

function writesToHost({ Type, Source = '', ReadOnly }: MountSpec): boolean {
  return Type === 'bind' && ReadOnly !== true && !isSystemPath(posix.resolve('/', Source))
}

function volumeConflict(spec: ServiceSpec, mount: MountSpec): string | undefined {
  const { Source: name = '' } = mount
  const subject = `with volume ${name}, because`
  if (PER_NODE.test(name))
    return `${subject} its name is different on each node; use a name without .Node`
  if (hasOptions(mount))
    return `${subject} its options tie it to a disk or directory of one node; use a volume without options`
  const hasSeveral = !hasOneSlot(spec) || spec.Labels?.[AUTOSCALE_LABEL] !== undefined
  if (!hasSeveral || PER_SLOT.test(name)) return undefined
  return (
    `${subject} one replica's copy would overwrite another's data; run one replica, or give each ` +
    `its own volume, such as "${name}-{{.Task.Slot}}"`
  )
}

function sharingProblem(store: StoreView, spec: ServiceSpec): string | undefined {
  const group = sharingGroup(store, spec)
  const owner = group.find((member) => wantsStandby(member.spec.Labels))
  if (owner === undefined) return undefined
  const others = group.filter((member) => member !== owner)
  for (const findObstacle of [followingObstacle, uncopiedVolume]) {
    for (const member of others) {
      const obstacle = findObstacle(member.spec, owner.spec, store)
      if (obstacle === undefined) continue
      if (isGroupAnchor(member.volume ?? owner.volume)) {
        const advice = `set ${STANDBY_LABEL} in the Compose file instead, and deploy it`
        return `skein deploy keeps ${owner.spec.Name} on one node with ${member.spec.Name}; ${advice}`
      }
      return (
        `volume ${member.volume ?? owner.volume} ties ${member.spec.Name} to ${owner.spec.Name}, ` +
        `which has the label ${STANDBY_LABEL}, but ${obstacle}`
      )
    }
  }
  return undefined
}

function uncopiedVolume(
  job: ServiceSpec,
  owner: ServiceSpec,
  store: StoreView,
): string | undefined {
  const { SealedOptions, Mounts = [] } = job.TaskTemplate.ContainerSpec
  // The planner reads other services without their options, so a network share would look local.
  if (SealedOptions !== undefined && !Mounts.some(hasOptions)) return undefined
  const [name] = expandedNames(store, job).difference(expandedNames(store, owner))
  if (name === undefined) return undefined
  return `the job's volume ${name} would not be copied to the standby; first mount it in ${owner.Name} too`
}

function followingObstacle(spec: ServiceSpec, owner: ServiceSpec): string | undefined {
  if (!isJob(spec))
    return 'only jobs can follow a takeover; give each service its own volumes, or remove the label'
  if (!hasOneSlot(spec) || !hasOneSlot(owner))
    return 'a job follows a takeover only if both have one task; give each of them one replica'
  if (dataPolicy(spec).onLoss !== 'wait') return undefined
  return (
    `a pinned job cannot follow a takeover; first remove the label ${VOLUMES_LABEL} from ` +
    `${spec.Name} (skein deploy sets it on a job that writes to a host path)`
  )
}

interface Member {
  readonly spec: ServiceSpec
  /** The volume that it shares with an earlier member. */
  readonly volume?: string
}

/** Returns the service, and then those that share volumes with it, directly or through others. */
function sharingGroup(store: StoreView, first: ServiceSpec): Member[] {
  const group = new Map<string, Member>([[first.Name, { spec: first }]])
  // Members that are added during the loop are visited too.
  for (const member of group.values()) {
    const names = expandedNames(store, member.spec)
    const keys = names.size === 0 ? [] : [...names, TEMPLATED_VOLUME]
    for (const { spec } of keys.flatMap((key) => store.find('services', 'volume', key))) {
      const [volume] = group.has(spec.Name) ? [] : names.intersection(expandedNames(store, spec))
      if (volume !== undefined) group.set(spec.Name, { spec, volume })
    }
  }
  return [...group.values()]
}

/** A service without standbys may have thousands of slots, so only its first one counts. */
function expandedNames(store: StoreView, spec: ServiceSpec): Set<string> {
  const mounts = localMounts(spec.TaskTemplate)
  const length = mounts.length > 0 && wantsStandby(spec.Labels) ? replicasOf(spec) || 1 : 1
  // A new service has no ID yet, and its name is just as unique.
  const task = { id: '', serviceId: spec.Name, serviceName: spec.Name, nodeId: '' }
  const namesOf = (slot: number): readonly string[] => volumeNames(store, { ...task, slot }, mounts)
  return new Set(Array.from({ length }, (_, index) => namesOf(index + 1)).flat())
}

/** Warns about standbys that would protect the service less than its user expects. */
export function standbyWarnings(store: StoreView, spec: ServiceSpec): string[] {
  if (!wantsStandby(spec.Labels)) return []
  const local = localMounts(spec.TaskTemplate)
  const shares = persistentMounts(spec.TaskTemplate).filter((mount) => {
    const isInMemory = ['tmpfs', 'ramfs'].includes(driverOptions(mount)['type'] ?? '')
    return !local.includes(mount) && !isInMemory && mount.ReadOnly !== true
  })
  return [
    ...placementWarnings(store, spec),
    ...shares.map(
      ({ Source: name }) =>
        `volume ${name} is a network share, and a task and its standby may both write to it if ` +
        `they lose contact; if that would damage the data, use ${PARTITION_LABEL}=single instead`,
    ),
    ...(dataPolicy(spec).failoverDelayMs === 0
      ? []
      : [`label ${FAILOVER_DELAY_LABEL} does not apply when a standby takes over`]),
  ]
}

function placementWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const nodes = store.list('nodes').filter((node) => {
    return node.spec.Availability !== 'drain' && allowsNode(store, { spec }, node.id)
  })
  const sites = Map.groupBy(nodes, siteOf)
  if (isPerSite(store, spec)) {
    const lonely = [...sites].flatMap(([site, { length }]) => (site && length < 2 ? site : []))
    if (lonely.length === 0) return []
    const names = nameList(lonely.toSorted(byName), SITE_NAMES_MAX)
    return [
      `label ${STANDBY_LABEL} has no effect at ${names}, where only one node can run the service`,
    ]
  }
  if (!sites.values().some(({ length }) => length > 1))
    return [`label ${STANDBY_LABEL} has no effect until two nodes of one site can run the service`]
  if (sites.size === 1) return []
  return [
    `service ${spec.Name} can run at several sites, so the swarm may start it elsewhere while its ` +
      `site is cut off; add a constraint such as node.labels.${SITE_LABEL}==NAME`,
  ]
}
