/**
 * Parses `--mount type=bind,source=/a,target=/b,readonly`. A field that contains a comma must be
 * quoted as a whole: `"volume-opt=o=addr=nas,rw"`. The behaviour follows Docker's `opts.MountOpt`.
 */
import { isAbsolute, resolve } from 'node:path'
import { parseBytes } from '../../formats/quantity.ts'
import { IMAGE_MOUNT_PROBLEM } from '../../store/specs/mount-options.ts'
import type { Labels, MountSpec } from '../../store/specs/spec.ts'
import { usageError } from '../parser/command.ts'

type VolumeOptionsSpec = NonNullable<MountSpec['VolumeOptions']>
type TmpfsOptionsSpec = NonNullable<MountSpec['TmpfsOptions']>

/**
 * Applies the value of one field to a mount.
 * @throws Error if the value is invalid
 */
type FieldParser = (mount: Partial<MountSpec>, value: string) => Partial<MountSpec>

const source: FieldParser = (_, value) => ({
  Source: /^\.(?:\/|$)/.test(value) ? resolve(value) : value,
})
const target: FieldParser = (_, value) => ({ Target: value })
const readOnly: FieldParser = (_, value) => ({ ReadOnly: parseBoolean(value) })

function bindField(change: (value: string) => MountSpec['BindOptions']): FieldParser {
  return ({ BindOptions: previous }, value) => ({ BindOptions: { ...previous, ...change(value) } })
}

function volumeField(
  change: (value: string, previous: VolumeOptionsSpec) => VolumeOptionsSpec,
): FieldParser {
  return ({ VolumeOptions: previous = {} }, value) => ({
    VolumeOptions: { ...previous, ...change(value, previous) },
  })
}

function tmpfsField(
  change: (value: string, previous: TmpfsOptionsSpec) => TmpfsOptionsSpec,
): FieldParser {
  return ({ TmpfsOptions: previous = {} }, value) => ({
    TmpfsOptions: { ...previous, ...change(value, previous) },
  })
}

const FIELDS: Readonly<Record<string, FieldParser>> = {
  type: (_, value) => ({ Type: parseType(value.toLowerCase()) }),
  source,
  src: source,
  target,
  dst: target,
  destination: target,
  readonly: readOnly,
  ro: readOnly,
  // This option is for Docker Desktop and has no effect on Linux.
  consistency: () => ({}),
  'bind-propagation': bindField((value) => ({ Propagation: value.toLowerCase() })),
  'bind-nonrecursive': bindField((value) => ({ NonRecursive: parseBoolean(value) })),
  'bind-create-src': bindField((value) => ({ CreateMountpoint: parseBoolean(value) })),
  'bind-recursive': bindField(parseRecursion),
  'volume-nocopy': volumeField((value) => ({ NoCopy: parseBoolean(value) })),
  'volume-subpath': volumeField((value) => ({ Subpath: value })),
  'volume-label': volumeField((value, { Labels: previous }) => ({
    Labels: withPair(previous, value),
  })),
  'volume-driver': volumeField((value, { DriverConfig: previous }) => ({
    DriverConfig: { ...previous, Name: value },
  })),
  'volume-opt': volumeField((value, { DriverConfig: previous }) => ({
    DriverConfig: { ...previous, Options: withPair(previous?.Options, value) },
  })),
  'tmpfs-size': tmpfsField((value) => {
    const SizeBytes = parseBytes(value)
    if (Number.isNaN(SizeBytes)) throw new Error(`tmpfs-size "${value}" is not a valid size`)
    return { SizeBytes }
  }),
  'tmpfs-mode': tmpfsField((value) => {
    if (!/^[0-7]{1,11}$/.test(value)) throw new Error(`invalid value for tmpfs-mode: ${value}`)
    return { Mode: Number.parseInt(value, 8) }
  }),
  'tmpfs-opt': tmpfsField((value, { Options: previous = [] }) => ({
    Options: [...previous, value.split(/=(.*)/s, 2)],
  })),
}

/** @throws CommandError */
export function parseMount(text: string): MountSpec {
  try {
    return buildMount(text)
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error)
    throw usageError(`invalid argument "${text}" for "--mount" flag: ${reason}`)
  }
}

function buildMount(text: string): MountSpec {
  let mount: Partial<MountSpec> = {}
  const parts = parseCsvLine(text)
  if (parts === undefined) throw new Error('a quoted field must begin and end with a quote')
  for (const part of parts) {
    const [key = '', ...valueParts] = part.split('=')
    const field = FIELDS[key.trim().toLowerCase()]
    if (field === undefined) throw new Error(`unexpected key "${key}"`)
    mount = { ...mount, ...field(mount, valueParts.length === 0 ? 'true' : valueParts.join('=')) }
  }
  const { Type: type = 'volume', Target: targetPath } = mount
  if (targetPath === undefined || targetPath === '') throw new Error('target is required')
  const complete = { ...mount, Type: type, Target: targetPath }
  validateMount(complete)
  return complete
}

function validateMount(mount: MountSpec): void {
  const { Type: type, Source: sourcePath, BindOptions: options = {} } = mount
  const optionsByType = {
    bind: mount.BindOptions,
    volume: mount.VolumeOptions,
    tmpfs: mount.TmpfsOptions,
  }
  const mismatched = Object.entries(optionsByType).find(
    ([kind, value]) => value !== undefined && kind !== type,
  )
  if (mismatched !== undefined) {
    throw new Error(`cannot mix '${mismatched[0]}-*' options with mount type '${type}'`)
  }
  if (type === 'bind' && (sourcePath === undefined || !isAbsolute(sourcePath))) {
    throw new Error('a bind mount requires an absolute source path')
  }
  if (type === 'tmpfs' && sourcePath !== undefined)
    throw new Error('a tmpfs mount cannot have a source')
  const recursion = options.ReadOnlyForceRecursive === true ? 'readonly' : 'writable'
  const needsReadOnly = recursion === 'readonly' || options.ReadOnlyNonRecursive === true
  if (needsReadOnly && mount.ReadOnly !== true) {
    throw new Error(
      `option 'bind-recursive=${recursion}' requires 'readonly' to be specified in conjunction`,
    )
  }
}

function parseType(value: string): MountSpec['Type'] {
  if (value === 'bind' || value === 'volume' || value === 'tmpfs') return value
  if (value === 'image') throw new Error(IMAGE_MOUNT_PROBLEM)
  throw new Error(`type must be bind, volume or tmpfs, not "${value}"`)
}

function parseRecursion(value: string): MountSpec['BindOptions'] {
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

function withPair(previous: Labels | undefined, text: string): Labels {
  const [key = '', ...value] = text.split('=')
  return { ...previous, [key]: value.join('=') }
}

function parseBoolean(value: string): boolean {
  if (['true', '1', ''].includes(value)) return true
  if (['false', '0'].includes(value)) return false
  throw new Error(`"${value}" must be true or false`)
}

/**
 * Splits a line into fields. A quoted field may contain commas: `a,"b=c,d"`. Returns undefined if
 * the quotes are unbalanced.
 */
export function parseCsvLine(line: string): readonly string[] | undefined {
  const fields: string[] = []
  const field = /(?:"((?:[^"]|"")*)"|([^",]*))(,|$)/y
  for (;;) {
    const match = field.exec(line)
    if (match === null) return undefined
    const [, quoted, bare = '', end] = match
    fields.push(quoted?.replaceAll('""', '"') ?? bare)
    if (end === '') return fields
  }
}
