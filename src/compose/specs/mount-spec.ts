/** Mounts of a service as the API takes them. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Stack } from '../load.ts'
import { PathError } from '../problem.ts'
import type { Path } from '../problem.ts'
import type { Mount } from '../short-forms.ts'
import { nameInSwarm, stackLabels } from '../stack-names.ts'

const TYPES = ['volume', 'bind', 'tmpfs', 'npipe', 'cluster'] as const
type MountType = (typeof TYPES)[number]

/** Which options belong to which type. */
const OPTIONS = ['volume', 'bind', 'tmpfs'] as const

/** @throws PathError */
export function mountSpec(
  mount: Mount,
  at: { readonly stack: Stack; readonly name: string; readonly path: Path },
): MountSpec {
  const type = TYPES.find((one) => one === (mount.type ?? 'volume'))
  if (type === undefined) {
    throw new PathError([...at.path, 'type'], `must be one of ${TYPES.join(', ')}`)
  }
  checkOptions(mount, type, at.path)
  return {
    Type: type,
    ...sourceOf(mount, type, at),
    Target: mount.target ?? '',
    ...(mount.read_only === true ? { ReadOnly: true } : {}),
    ...withoutUndefined({ Consistency: mount.consistency }),
    ...ownOptions(mount),
  }
}

function checkOptions(mount: Mount, type: MountType, path: Path): void {
  const foreign = OPTIONS.find((one) => one !== type && mount[one] !== undefined)
  if (foreign !== undefined) {
    throw new PathError([...path, foreign], `these options do not go with type ${type}`)
  }
  if ((mount.target ?? '') === '') throw new PathError(path, 'needs a target')
  if (type === 'tmpfs' && mount.source !== undefined) {
    throw new PathError([...path, 'source'], 'a tmpfs has no source')
  }
  if (type !== 'tmpfs' && type !== 'volume' && (mount.source ?? '') === '') {
    throw new PathError(path, 'needs a source')
  }
}

function sourceOf(
  mount: Mount,
  type: MountType,
  { stack, name, path }: { readonly stack: Stack; readonly name: string; readonly path: Path },
): Pick<MountSpec, 'Source' | 'VolumeOptions'> {
  const { source } = mount
  const isOwn = type === 'volume' || (type === 'cluster' && source?.startsWith('group:') !== true)
  if (source === undefined || !isOwn) return withoutUndefined({ Source: source })
  const volume = stack.volumes[source]
  if (volume === undefined) {
    const advice = `add "${source}:" to the volumes at the end of the file`
    throw new PathError(path, `the volume "${source}" is not defined: ${advice}`)
  }
  const Source = nameInSwarm(name, source, volume)
  if (type === 'cluster') return { Source }
  const { driver: Name, driver_opts: Options } = volume
  const hasDriver = Name !== undefined || Options !== undefined
  const options = {
    ...(mount.volume?.nocopy === true ? { NoCopy: true } : {}),
    ...withoutUndefined({ Subpath: mount.volume?.subpath }),
    ...(volume.external === true ? {} : { Labels: stackLabels(name, volume.labels) }),
    ...(hasDriver ? { DriverConfig: withoutUndefined({ Name, Options }) } : {}),
  }
  return { Source, VolumeOptions: options }
}

function ownOptions({ type, bind, tmpfs }: Mount): Pick<MountSpec, 'BindOptions' | 'TmpfsOptions'> {
  if (type === 'bind' && bind !== undefined) {
    const makes = bind.create_host_path === true ? { CreateMountpoint: true } : {}
    return { BindOptions: { ...withoutUndefined({ Propagation: bind.propagation }), ...makes } }
  }
  if (tmpfs === undefined) return {}
  return { TmpfsOptions: withoutUndefined({ SizeBytes: tmpfs.size, Mode: tmpfs.mode }) }
}
