/**
 * `--mount type=bind,source=/a,target=/b,readonly`. A field with a comma is quoted whole:
 * `"volume-opt=o=addr=nas,rw"`. Source: docker `opts.MountOpt`, in its behaviour.
 */
import { isAbsolute, resolve } from 'node:path'
import { parseBytes } from '../../formats/quantity.ts'
import type { Labels, MountSpec } from '../../store/specs/spec.ts'
import { CommandError, EXIT_WRONG_FLAG } from '../parser/command.ts'
import { csvFields } from './csv.ts'

type Volume = NonNullable<MountSpec['VolumeOptions']>

/** Changes a mount by the value of one field. @throws Error saying what is wrong */
type Field = (mount: Partial<MountSpec>, value: string) => Partial<MountSpec>

const source: Field = (_, value) => ({ Source: /^\.(?:\/|$)/.test(value) ? resolve(value) : value })
const target: Field = (_, value) => ({ Target: value })
const readOnly: Field = (_, value) => ({ ReadOnly: truth(value) })

function bind(change: (value: string) => MountSpec['BindOptions']): Field {
  return ({ BindOptions: before }, value) => ({ BindOptions: { ...before, ...change(value) } })
}

function volume(change: (value: string, before: Volume) => Volume): Field {
  return ({ VolumeOptions: before = {} }, value) => ({
    VolumeOptions: { ...before, ...change(value, before) },
  })
}

function tmpfs(change: (value: string) => MountSpec['TmpfsOptions']): Field {
  return ({ TmpfsOptions: before }, value) => ({ TmpfsOptions: { ...before, ...change(value) } })
}

const FIELDS: Readonly<Record<string, Field>> = {
  type: (_, value) => ({ Type: typeOf(value.toLowerCase()) }),
  source,
  src: source,
  target,
  dst: target,
  destination: target,
  readonly: readOnly,
  ro: readOnly,
  // It is for Docker Desktop, and does nothing on Linux.
  consistency: () => ({}),
  'bind-propagation': bind((value) => ({ Propagation: value.toLowerCase() })),
  'bind-nonrecursive': bind((value) => ({ NonRecursive: truth(value) })),
  'bind-create-src': bind((value) => ({ CreateMountpoint: truth(value) })),
  'bind-recursive': bind(recursion),
  'volume-nocopy': volume((value) => ({ NoCopy: truth(value) })),
  'volume-subpath': volume((value) => ({ Subpath: value })),
  'volume-label': volume((value, { Labels: before }) => ({ Labels: withPair(before, value) })),
  'volume-driver': volume((value, { DriverConfig: before }) => ({
    DriverConfig: { ...before, Name: value },
  })),
  'volume-opt': volume((value, { DriverConfig: before }) => ({
    DriverConfig: { ...before, Options: withPair(before?.Options, value) },
  })),
  'tmpfs-size': tmpfs((value) => {
    const SizeBytes = parseBytes(value)
    if (Number.isNaN(SizeBytes)) throw new Error(`tmpfs-size "${value}" is not a valid size`)
    return { SizeBytes }
  }),
  'tmpfs-mode': tmpfs((value) => {
    if (!/^[0-7]{1,11}$/.test(value)) throw new Error(`invalid value for tmpfs-mode: ${value}`)
    return { Mode: Number.parseInt(value, 8) }
  }),
}

/** @throws CommandError */
export function parseMount(text: string): MountSpec {
  try {
    return mountOf(text)
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error)
    throw new CommandError(`invalid argument "${text}" for "--mount" flag: ${reason}`, {
      exitCode: EXIT_WRONG_FLAG,
      showUsage: true,
    })
  }
}

function mountOf(text: string): MountSpec {
  let mount: Partial<MountSpec> = {}
  const parts = csvFields(text)
  if (parts === undefined) throw new Error('a quoted field must begin and end with a quote')
  for (const part of parts) {
    const [key = '', ...rest] = part.split('=')
    const field = FIELDS[key.trim().toLowerCase()]
    if (field === undefined) throw new Error(`unexpected key "${key}"`)
    mount = { ...mount, ...field(mount, rest.length === 0 ? 'true' : rest.join('=')) }
  }
  const { Type: type = 'volume', Target: at } = mount
  if (at === undefined || at === '') throw new Error('target is required')
  const whole = { ...mount, Type: type, Target: at }
  assertFits(whole)
  return whole
}

function assertFits(mount: MountSpec): void {
  const { Type: type, Source: from, BindOptions: options = {} } = mount
  const own = { bind: mount.BindOptions, volume: mount.VolumeOptions, tmpfs: mount.TmpfsOptions }
  const foreign = Object.entries(own).find(([kind, given]) => given !== undefined && kind !== type)
  if (foreign !== undefined) {
    throw new Error(`cannot mix '${foreign[0]}-*' options with mount type '${type}'`)
  }
  if (type === 'bind' && (from === undefined || !isAbsolute(from))) {
    throw new Error('a bind mount requires an absolute source path')
  }
  if (type === 'tmpfs' && from !== undefined) throw new Error('a tmpfs mount cannot have a source')
  const depth = options.ReadOnlyForceRecursive === true ? 'readonly' : 'writable'
  const needsReadOnly = depth === 'readonly' || options.ReadOnlyNonRecursive === true
  if (needsReadOnly && mount.ReadOnly !== true) {
    throw new Error(
      `option 'bind-recursive=${depth}' requires 'readonly' to be specified in conjunction`,
    )
  }
}

function typeOf(value: string): MountSpec['Type'] {
  if (value === 'bind' || value === 'volume' || value === 'tmpfs') return value
  throw new Error(`type must be bind, volume or tmpfs, not "${value}"`)
}

function recursion(value: string): MountSpec['BindOptions'] {
  switch (value) {
    case 'enabled':
      return {}
    case 'disabled':
      return { NonRecursive: true }
    case 'writable':
      return { ReadOnlyNonRecursive: true }
    case 'readonly':
      return { ReadOnlyForceRecursive: true }
    default:
      throw new Error(
        `invalid value for bind-recursive: ${value} ` +
          '(must be "enabled", "disabled", "writable", or "readonly")',
      )
  }
}

function withPair(before: Labels | undefined, text: string): Labels {
  const [key = '', ...value] = text.split('=')
  return { ...before, [key]: value.join('=') }
}

function truth(value: string): boolean {
  if (['true', '1', ''].includes(value)) return true
  if (['false', '0'].includes(value)) return false
  throw new Error(`"${value}" must be true or false`)
}
