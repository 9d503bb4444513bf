/** Describes where services keep their data, and writes the commands that copy it elsewhere. */
import { nameList, shellWord } from '../../base/wording.ts'
import { isJob, replicasOf } from '../../control/model/service-mode.ts'
import {
  anchoredPathOf,
  deployedSubpathOf,
  isSystemPath,
  archiveOf,
} from '../../store/specs/compose-mounts.ts'
import { isExternalVolume } from '../../store/specs/local-volume.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'

const SLOT = '{{.Task.Slot}}'

/** A local volume or a host path. */
export interface Location {
  readonly type: string
  readonly source: string
}

export interface DataMount extends Location {
  readonly target: string
  readonly subpath: string
  readonly isWritable: boolean
  /** Whether the daemon added it for a directory that the image declares as a volume. */
  readonly isImplied: boolean
  /** Whether the service sees all of `source`, and keeps this data nowhere else. */
  readonly isWhole: boolean
  /** Whether it is the volume of a project's data folder. */
  readonly isFolder: boolean
}

/** Where each replica has its own volume, the result names that of the first replica. */
export function dataMounts(spec: ServiceSpec | undefined): DataMount[] {
  if (spec === undefined) return []
  return (spec.TaskTemplate.ContainerSpec.Mounts ?? []).flatMap((mount) => {
    const { Type: type, Source: name = '', Target: target, VolumeOptions: options } = mount
    const source = name.replaceAll(SLOT, '1')
    if (!holdsData(mount) || source === '' || source.includes('{{')) return []
    const subpath = deployedSubpathOf(mount) ?? options?.Subpath ?? ''
    const isImplied = name.startsWith(`${spec.Name}-`) && name.endsWith(SLOT)
    const isWhole = subpath === '' && (name === source || replicasOf(spec) <= 1)
    const [isWritable, isFolder] = [!mount.ReadOnly, archiveOf(mount) !== undefined]
    return { type, source, target, subpath, isImplied, isWhole, isWritable, isFolder }
  })
}

function holdsData(mount: MountSpec): boolean {
  if (mount.Type === 'bind') return !isSystemPath(mount.Source ?? '')
  const isShare = isExternalVolume(mount.VolumeOptions?.DriverConfig?.Options)
  return mount.Type === 'volume' && !isShare && anchoredPathOf(mount) === undefined
}

export function mountOf(spec: ServiceSpec | undefined, source: string): DataMount | undefined {
  return dataMounts(spec).find((mount) => mount.source === source)
}

export interface Transfer {
  readonly from: Location
  readonly to: Location
  /** The hostnames of the nodes that have the data, if they are known. */
  readonly nodes: readonly string[]
  /** The services to stop, as they run then. Those without `next` stay stopped. */
  readonly users: readonly { readonly spec: ServiceSpec; readonly next?: ServiceSpec | undefined }[]
  /** Stops the writers that are not services. */
  readonly stop?: string
}

/**
 * The services are started on the copy before the next deployment, because that keeps their number
 * of replicas, and may run a migration that needs them.
 */
export function transferCommands({ from, to, nodes, users, stop }: Transfer): string[] {
  const [node, ...others] = nodes
  const needsNode = from.type === 'bind' || to.type === 'bind'
  const flag = needsNode || node === undefined ? '' : `--node ${shellWord(node)} `
  const [source, destination] = [shellWord(from.source), shellWord(to.source)]
  const read =
    from.type === 'volume'
      ? `skein volume backup ${flag}${source}`
      : `tar --numeric-owner -C ${source} -cf - .`
  const write =
    to.type === 'volume'
      ? `skein volume restore ${flag}${destination}`
      : `(mkdir -p ${destination} && tar --numeric-owner -C ${destination} -xf -)`
  const services = users.filter(({ spec }) => !isJob(spec))
  const starts = services.flatMap(({ spec, next }) =>
    next !== undefined && canScale(spec) ? startCommand(spec, mountOf(next, to.source)) : [],
  )
  return [
    ...services.map(({ spec }) =>
      canScale(spec) ? `skein service scale ${spec.Name}=0` : `skein service rm ${spec.Name}`,
    ),
    ...(needsNode ? [`# Copy as root on ${node ?? 'the node that has the data'}`] : []),
    ...(stop === undefined ? [] : [stop]),
    ...(others.length === 0 ? [] : [`# First make the same copy on ${nameList(others)}`]),
    // No service may start on an empty volume if the copy fails.
    [`${read} | ${write}`, ...starts].join(' &&\n'),
  ]
}

function canScale(spec: ServiceSpec): boolean {
  return spec.Mode?.Global === undefined && spec.Labels?.[PER_SITE_LABEL] === undefined
}

function startCommand(spec: ServiceSpec, mount: DataMount | undefined): string {
  const replicas = replicasOf(spec)
  if (mount === undefined || mountOf(spec, mount.source) !== undefined)
    return `skein service scale ${spec.Name}=${replicas}`
  const { type, source, target, isWritable } = mount
  const flag = shellWord(`type=${type},src=${source},dst=${target}${isWritable ? '' : ',ro'}`)
  return `skein service update --mount-add ${flag} --replicas ${replicas} ${spec.Name}`
}
