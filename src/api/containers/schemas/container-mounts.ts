/** Combines `-v`, `--mount`, `--tmpfs` and anonymous volumes into one list of mounts. */
import { isAbsolute, resolve } from 'node:path'
import { SwarmError } from '../../../base/errors.ts'
import { parseBytes } from '../../../formats/quantity.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { MountSpec } from '../../../store/specs/spec.ts'
import type { ContainerBody, HostConfig } from './container-body.ts'

const PROPAGATION = /^r?(?:private|shared|slave)$/
/**
 * Mount modes that have no effect here: the default `rw`, the modes for files shared with a virtual
 * machine, and `z` and `Z`, because every mount is relabelled anyway where SELinux labels are in
 * use.
 */
const IGNORED_MODES = /^(?:rw|consistent|cached|delegated|[zZ])$/

/** @throws INVALID_ARGUMENT */
export function parseMounts(
  { Volumes: volumes = {} }: ContainerBody,
  host: HostConfig,
): readonly MountSpec[] {
  const { Binds: binds = [], Mounts: mounts = [], Tmpfs: tmpfs = {} } = host
  const explicit = [
    ...binds.map(parseVolumeSpec),
    ...mounts,
    ...Object.entries(tmpfs).map(([target, options]) => parseTmpfsMount(target, options)),
  ]
  const targets = explicit.map(({ Target: target }) => resolve('/', target))
  const duplicate = targets.find((path, index) => targets.indexOf(path) !== index)
  if (duplicate !== undefined) throw invalidArgumentError(`Duplicate mount point: ${duplicate}`)
  const anonymous = Object.keys(volumes).flatMap((spec): MountSpec[] => {
    // Old clients also put `-v` specifications here.
    const mount: MountSpec = spec.includes(':')
      ? parseVolumeSpec(spec)
      : { Type: 'volume', Target: spec }
    return targets.includes(resolve('/', mount.Target)) ? [] : [mount]
  })
  return [...explicit, ...anonymous]
}

/** Parses `/host/path:/target:ro`, `name:/target` or `/target`. */
function parseVolumeSpec(spec: string): MountSpec {
  const parts = spec.split(':')
  const [first = '', second, modes = ''] = parts
  const target = second ?? first
  const source = second === undefined ? '' : first
  if (parts.length > 3 || !isAbsolute(target) || (second !== undefined && source === '')) {
    throw invalidArgumentError(`invalid volume specification: '${spec}'`)
  }
  const optionList = modes.split(',').filter((option) => option !== '')
  const propagation = optionList.find((option) => PROPAGATION.test(option))
  const others = optionList.filter(
    (option) => option !== propagation && !IGNORED_MODES.test(option),
  )
  const isReadOnly = others.includes('ro')
  const isNoCopy = others.includes('nocopy')
  if (others.some((option) => option !== 'ro' && option !== 'nocopy')) {
    throw invalidArgumentError(`invalid mode: ${modes}`)
  }
  const common = { Target: target, Source: source, ...(isReadOnly ? { ReadOnly: true } : {}) }
  if (!isAbsolute(source)) {
    const VolumeOptions = isNoCopy ? { VolumeOptions: { NoCopy: true } } : {}
    return { ...common, Type: 'volume', ...VolumeOptions }
  }
  const BindOptions = withoutUndefined({ Propagation: propagation, CreateMountpoint: true })
  return { ...common, Type: 'bind', BindOptions }
}

/** Parses options in the syntax of mount(8), such as `rw,noexec,size=64m,mode=1777`. */
function parseTmpfsMount(target: string, options: string): MountSpec {
  const optionList = options.split(',').filter((option) => option !== '')
  const optionValue = (name: string): string | undefined =>
    optionList.findLast((option) => option.startsWith(`${name}=`))?.slice(name.length + 1)
  const size = optionValue('size')
  const mode = optionValue('mode')
  const SizeBytes = size === undefined ? undefined : parseBytes(size)
  const Mode = mode === undefined ? undefined : Number.parseInt(mode, 8)
  const execOption = optionList.findLast((option) => option === 'exec' || option === 'noexec')
  const supported = /^(?:rw|ro|nosuid|nodev|exec|noexec|size=.*|mode=.*)$/
  const unknown = optionList.find((option) => !supported.test(option))
  if (unknown !== undefined || Number.isNaN(SizeBytes) || Number.isNaN(Mode)) {
    throw invalidArgumentError(`invalid tmpfs option ${JSON.stringify(unknown ?? options)}`)
  }
  const Options = execOption === undefined ? undefined : [[execOption]]
  return {
    Type: 'tmpfs',
    Target: target,
    ...(optionList.includes('ro') ? { ReadOnly: true } : {}),
    TmpfsOptions: withoutUndefined({ SizeBytes, Mode, Options }),
  }
}

function invalidArgumentError(message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', message)
}
