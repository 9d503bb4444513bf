/** Converts a service's mounts to API mount specs. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Stack } from '../load.ts'
import { PathError, type Path } from '../errors.ts'
import type { Mount } from '../short-forms.ts'
import { nameInSwarm, stackLabels } from '../stack-names.ts'
import { withoutEmpty } from './without-empty.ts'
import { ownValue } from '../../base/reserved-key.ts'

const TYPES = ['volume', 'bind', 'tmpfs', 'npipe', 'cluster'] as const
type MountType = (typeof TYPES)[number]

/** The mount types that have an options section named after the type. */
const TYPES_WITH_OPTIONS = ['volume', 'bind', 'tmpfs'] as const

/** The API options for each value of `bind.recursive`. */
const RECURSION_OPTIONS = {
  enabled: {},
  disabled: { NonRecursive: true },
  writable: { ReadOnlyNonRecursive: true },
  readonly: { ReadOnlyForceRecursive: true },
} as const

/** @throws PathError */
export function buildMountSpec(
  mount: Mount,
  scope: { readonly stack: Stack; readonly name: string; readonly path: Path },
): MountSpec {
  const type = TYPES.find((candidate) => candidate === (mount.type ?? 'volume'))
  if (type === undefined) {
    throw new PathError([...scope.path, 'type'], `must be one of ${TYPES.join(', ')}`)
  }
  checkOptions(mount, type, scope.path)
  return {
    Type: type,
    ...resolveSource(mount, type, scope),
    Target: mount.target ?? '',
    ...(mount.read_only === true ? { ReadOnly: true } : {}),
    ...withoutUndefined({ Consistency: mount.consistency }),
    ...typeOptions(mount),
  }
}

function checkOptions(mount: Mount, type: MountType, path: Path): void {
  const mismatched = TYPES_WITH_OPTIONS.find(
    (candidate) => candidate !== type && mount[candidate] !== undefined,
  )
  if (mismatched !== undefined) {
    throw new PathError([...path, mismatched], `these options cannot be used with type ${type}`)
  }
  if ((mount.target ?? '') === '') throw new PathError(path, 'a target is required')
  if (type === 'tmpfs' && (mount.source ?? '') !== '') {
    throw new PathError([...path, 'source'], 'a tmpfs mount cannot have a source')
  }
  if (type !== 'tmpfs' && type !== 'volume' && (mount.source ?? '') === '') {
    throw new PathError(path, 'a source is required')
  }
}

function resolveSource(
  mount: Mount,
  type: MountType,
  { stack, name, path }: { readonly stack: Stack; readonly name: string; readonly path: Path },
): Pick<MountSpec, 'Source' | 'VolumeOptions'> {
  const { source = '' } = mount
  if (source === '') {
    const options = volumeOptions(mount)
    return Object.keys(options).length === 0 ? {} : { VolumeOptions: options }
  }
  const isStackVolume = type === 'volume' || (type === 'cluster' && !source.startsWith('group:'))
  if (!isStackVolume) return { Source: source }
  const volume = ownValue(stack.volumes, source)
  if (volume === undefined) {
    const advice = `add "${source}:" to the top-level volumes`
    throw new PathError(path, `the volume "${source}" is not defined: ${advice}`)
  }
  const Source = nameInSwarm(name, source, volume)
  if (type === 'cluster') return { Source }
  const { driver: Name, driver_opts: Options } = volume
  const hasDriver = Name !== undefined || Options !== undefined
  const own = volumeOptions(mount)
  const Labels = stackLabels(name, { ...volume.labels, ...own.Labels })
  const options = {
    ...own,
    ...(volume.external === true ? {} : { Labels }),
    ...(hasDriver ? { DriverConfig: withoutUndefined({ Name, Options }) } : {}),
  }
  return { Source, VolumeOptions: options }
}

/** Converts the options that are set on the mount instead of on the volume. */
function volumeOptions({ volume = {} }: Mount): NonNullable<MountSpec['VolumeOptions']> {
  return withoutEmpty({ NoCopy: volume.nocopy, Subpath: volume.subpath, Labels: volume.labels })
}

function typeOptions({
  type,
  bind,
  tmpfs,
}: Mount): Pick<MountSpec, 'BindOptions' | 'TmpfsOptions'> {
  // The SELinux option becomes a container label.
  const isOnlyRelabelled = Object.keys(bind ?? {}).join() === 'selinux'
  if (type === 'bind' && bind !== undefined && !isOnlyRelabelled) {
    const creation = bind.create_host_path === true ? { CreateMountpoint: true } : {}
    return {
      BindOptions: {
        ...withoutUndefined({ Propagation: bind.propagation }),
        ...creation,
        ...RECURSION_OPTIONS[bind.recursive ?? 'enabled'],
      },
    }
  }
  if (tmpfs === undefined) return {}
  return { TmpfsOptions: withoutUndefined({ SizeBytes: tmpfs.size, Mode: tmpfs.mode }) }
}
