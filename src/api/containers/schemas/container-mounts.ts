/** Combines `-v`, `--mount`, `--tmpfs` and anonymous volumes into one list of mounts. */
import { existsSync } from 'node:fs'
import { isAbsolute, resolve } from 'node:path'
import { invalidArgument, type SwarmError } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import {
  isApiSocket,
  mountOptionProblem,
  parseTmpfsMount,
} from '../../../store/specs/mount-options.ts'
import type { MountSpec } from '../../../store/specs/spec.ts'
import type { ContainerBody, HostConfig } from './container-body.ts'
import { isEmpty } from '../../../base/json.ts'

const PROPAGATION = /^r?(?:private|shared|slave)$/
/**
 * Modes that a mount's spec does not hold: the default `rw`, the modes for files shared with a
 * virtual machine, and `z` and `Z`, which are read from the stored request at each start.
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
  for (const mount of explicit) {
    const problem = mountOptionProblem(mount) ?? fieldProblem(mount)
    if (problem !== undefined) throw invalidMountError(mount, problem)
  }
  const targets = explicit.map(({ Target: target }) => resolve('/', target))
  const duplicate = targets.find((path, index) => targets.indexOf(path) !== index)
  if (duplicate !== undefined) throw invalidArgument(`Duplicate mount point: ${duplicate}`)
  const anonymous = Object.keys(volumes).flatMap((spec): MountSpec[] => {
    // Old clients also put `-v` specifications here.
    const mount: MountSpec = spec.includes(':')
      ? parseVolumeSpec(spec)
      : { Type: 'volume', Target: spec }
    return targets.includes(resolve('/', mount.Target)) ? [] : [mount]
  })
  return [...explicit, ...anonymous]
}

/**
 * Checks the host paths when a container is created, so that a typing error leaves no container
 * behind.
 * @throws INVALID_ARGUMENT
 */
export function assertBindSourcesExist(mounts: readonly MountSpec[] = []): void {
  for (const mount of mounts) {
    const { Type: type, Source: source = '', BindOptions: options } = mount
    if (type !== 'bind' || options?.CreateMountpoint === true) continue
    if (existsSync(source) || isApiSocket(source)) continue
    throw invalidMountError(mount, `bind source path does not exist: ${source}`)
  }
}

/** Returns Docker's error message if a mount's fields do not fit its type. */
function fieldProblem(mount: MountSpec): string | undefined {
  const { Type: type, Source: source = '', Target: target } = mount
  if (target === '') return 'field Target must not be empty'
  if (resolve('/', target) === '/') return "invalid specification: destination can't be '/'"
  if (type === 'bind' && source === '') return 'field Source must not be empty'
  const relative = [target, ...(type === 'bind' ? [source] : [])].find((path) => !isAbsolute(path))
  if (relative !== undefined) return `invalid mount path: '${relative}' mount path must be absolute`
  const unexpected = Object.entries({
    BindOptions: type !== 'bind' && mount.BindOptions?.Propagation !== undefined,
    VolumeOptions: type !== 'volume' && !isEmpty(mount.VolumeOptions),
    Source: type === 'tmpfs' && source !== '',
  }).find(([, isSet]) => isSet)
  return unexpected && `field ${unexpected[0]} must not be specified`
}

/** Parses `/host/path:/target:ro`, `name:/target` or `/target`. */
function parseVolumeSpec(spec: string): MountSpec {
  const parts = spec.split(':')
  const [first = '', second, modes = ''] = parts
  const target = second ?? first
  const source = second === undefined ? '' : first
  if (parts.length > 3 || !isAbsolute(target) || (second !== undefined && source === '')) {
    throw invalidArgument(`invalid volume specification: '${spec}'`)
  }
  const optionList = modes.split(',').filter((option) => option !== '')
  const propagation = optionList.find((option) => PROPAGATION.test(option))
  const others = optionList.filter(
    (option) => option !== propagation && !IGNORED_MODES.test(option),
  )
  const isReadOnly = others.includes('ro')
  const isNoCopy = others.includes('nocopy')
  if (others.some((option) => option !== 'ro' && option !== 'nocopy')) {
    throw invalidArgument(`invalid mode: ${modes}`)
  }
  const common = { Target: target, Source: source, ...(isReadOnly ? { ReadOnly: true } : {}) }
  if (!isAbsolute(source)) {
    const VolumeOptions = isNoCopy ? { VolumeOptions: { NoCopy: true } } : {}
    if (propagation === undefined || propagation.endsWith('private')) {
      return { ...common, Type: 'volume', ...VolumeOptions }
    }
    const reason = `${propagation} applies only to a bind mount of a host path`
    throw invalidArgument(`invalid volume specification: '${spec}': ${reason}`)
  }
  const BindOptions = withoutUndefined({ Propagation: propagation, CreateMountpoint: true })
  return { ...common, Type: 'bind', BindOptions }
}

function invalidMountError({ Type: type }: MountSpec, problem: string): SwarmError {
  return invalidArgument(`invalid mount config for type "${type}": ${problem}`)
}
