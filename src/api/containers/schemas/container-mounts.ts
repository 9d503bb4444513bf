/** What a container mounts: `-v`, `--mount`, `--tmpfs` and the volumes of its own, as one list. */
import { isAbsolute, resolve } from 'node:path'
import { SwarmError } from '../../../base/errors.ts'
import { parseBytes } from '../../../formats/quantity.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { MountSpec } from '../../../store/specs/spec.ts'
import type { ContainerBody, HostConfig } from './container-body.ts'

const PROPAGATION = /^r?(?:private|shared|slave)$/
/** For files shared with a virtual machine, and labels that all mounts get where there are any. */
const HARMLESS = /^(?:rw|consistent|cached|delegated|[zZ])$/

/** @throws INVALID_ARGUMENT */
export function wantedMounts(
  { Volumes: volumes = {} }: ContainerBody,
  host: HostConfig,
): readonly MountSpec[] {
  const { Binds: binds = [], Mounts: mounts = [], Tmpfs: memory = {} } = host
  const given = [
    ...binds.map(bindMount),
    ...mounts,
    ...Object.entries(memory).map(([target, options]) => tmpfsMount(target, options)),
  ]
  const places = given.map(({ Target: target }) => resolve('/', target))
  const twice = places.find((place, at) => places.indexOf(place) !== at)
  if (twice !== undefined) throw invalid(`Duplicate mount point: ${twice}`)
  const own = Object.keys(volumes).flatMap((spec): MountSpec[] => {
    // Old clients have `-v` here, too.
    const mount: MountSpec = spec.includes(':') ? bindMount(spec) : { Type: 'volume', Target: spec }
    return places.includes(resolve('/', mount.Target)) ? [] : [mount]
  })
  return [...given, ...own]
}

/** `/host/path:/place:ro`, `name:/place`, `/place`. */
function bindMount(spec: string): MountSpec {
  const parts = spec.split(':')
  const [first = '', second, modes = ''] = parts
  const target = second ?? first
  const source = second === undefined ? '' : first
  if (parts.length > 3 || !isAbsolute(target) || (second !== undefined && source === '')) {
    throw invalid(`invalid volume specification: '${spec}'`)
  }
  const words = modes.split(',').filter((word) => word !== '')
  const propagation = words.find((word) => PROPAGATION.test(word))
  const others = words.filter((word) => word !== propagation && !HARMLESS.test(word))
  const isReadOnly = others.includes('ro')
  const isNoCopy = others.includes('nocopy')
  if (others.some((word) => word !== 'ro' && word !== 'nocopy')) {
    throw invalid(`invalid mode: ${modes}`)
  }
  const common = { Target: target, Source: source, ...(isReadOnly ? { ReadOnly: true } : {}) }
  if (!isAbsolute(source)) {
    const VolumeOptions = isNoCopy ? { VolumeOptions: { NoCopy: true } } : {}
    return { ...common, Type: 'volume', ...VolumeOptions }
  }
  const BindOptions = withoutUndefined({ Propagation: propagation, CreateMountpoint: true })
  return { ...common, Type: 'bind', BindOptions }
}

/** `rw,noexec,size=64m,mode=1777`, as mount(8) has them. */
function tmpfsMount(target: string, options: string): MountSpec {
  const words = options.split(',').filter((word) => word !== '')
  const valueOf = (name: string): string | undefined =>
    words.findLast((word) => word.startsWith(`${name}=`))?.slice(name.length + 1)
  const size = valueOf('size')
  const mode = valueOf('mode')
  const SizeBytes = size === undefined ? undefined : parseBytes(size)
  const Mode = mode === undefined ? undefined : Number.parseInt(mode, 8)
  const executes = words.findLast((word) => word === 'exec' || word === 'noexec')
  const known = /^(?:rw|ro|nosuid|nodev|exec|noexec|size=.*|mode=.*)$/
  const unknown = words.find((word) => !known.test(word))
  if (unknown !== undefined || Number.isNaN(SizeBytes) || Number.isNaN(Mode)) {
    throw invalid(`invalid tmpfs option ${JSON.stringify(unknown ?? options)}`)
  }
  const Options = executes === undefined ? undefined : [[executes]]
  return {
    Type: 'tmpfs',
    Target: target,
    ...(words.includes('ro') ? { ReadOnly: true } : {}),
    TmpfsOptions: withoutUndefined({ SizeBytes, Mode, Options }),
  }
}

function invalid(message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', message)
}
