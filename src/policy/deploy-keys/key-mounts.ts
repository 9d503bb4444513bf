/** The part of the fixed profile for deploy keys that concerns mounts and volumes. */
import { isDeepStrictEqual } from 'node:util'
import { FILES_LABEL, HOST_PATH_LABEL, OWNER_LABEL } from '../../store/specs/compose-mounts.ts'
import { REQUIRED_LABEL, SUBPATH_LABEL } from '../../store/specs/compose-mounts.ts'
import { withoutPasswords } from '../../store/specs/local-volume.ts'
import { mountOptionProblem, parseTmpfsMount } from '../../store/specs/mount-options.ts'
import { FIRST_NODE_LABEL, GROUP_PREFIX } from '../../store/specs/single-host.ts'
import { STACK_LABEL, type Labels } from '../../store/specs/spec.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { mountTraits } from '../admission/mount-traits.ts'
import { hostPath } from './grants.ts'
import type { Excess, KeyScope } from './key-scope.ts'

/** The labels that `skein deploy` gives to volumes. */
const VOLUME_LABELS: ReadonlySet<string> = new Set([
  FILES_LABEL,
  SUBPATH_LABEL,
  OWNER_LABEL,
  HOST_PATH_LABEL,
  REQUIRED_LABEL,
  FIRST_NODE_LABEL,
])

/** The templates whose results the key cannot choose. */
const FIXED_TEMPLATES = /\{\{\s*\.(?:Task\.(?:Slot|ID)|Node\.(?:ID|Hostname))\s*\}\}/g

const GROUP_ANCHOR = new RegExp(`^${GROUP_PREFIX}(?:project|network|service)_(.*)`)

export function mountExcesses(scope: KeyScope, mount: MountSpec, field: string): Excess[] {
  const { Type: type, Source: source = '', ReadOnly: isReadOnly } = mount
  const options = optionsOf(mount)
  const texts = [source, ...Object.values(options)].map((text) => text.replace(FIXED_TEMPLATES, ''))
  // The end of a volume's name is safe to choose, because its start is compared.
  if (texts.slice(type === 'volume' ? 1 : 0).some((text) => text.includes('{{')))
    return [{ field, subject: 'this template', grants: ['privileged'] }]
  const paths = mountTraits([mount], field).filter((trait) => trait.type === 'host-path')
  const excesses = paths.map(({ path, subject }): Excess => {
    const grant = `path=${hostPath(path ?? '')}`
    if (path?.startsWith('/') !== true) return { field, subject, grants: ['privileged'] }
    // Once a volume exists, another mount can write to it without repeating its options.
    const staysReadOnly = isReadOnly === true && type === 'bind'
    return { field, subject, grants: staysReadOnly ? [`${grant}:ro`, grant] : [grant] }
  })
  if (type !== 'volume') return excesses
  if (paths.length === 0 && options['device'] !== undefined && options['type'] !== 'tmpfs') {
    const share = withoutPasswords(options['device'])
    excesses.push({ field, subject: `mounting the share ${share}`, grants: [`share=${share}`] })
  }
  // mount(8) acts on some options itself, such as `loop` and `X-mount.subdir`.
  if (options['type'] === 'tmpfs' && mountOptionProblem(parseTmpfsMount('', options['o'] ?? '')))
    excesses.push({ field, subject: 'an unknown option of a tmpfs', grants: ['privileged'] })
  return [...excesses, ...volumeExcesses(scope, mount, field)]
}

function volumeExcesses(scope: KeyScope, mount: MountSpec, field: string): Excess[] {
  const { Source: name = '', VolumeOptions: { Labels: labels = {} } = {} } = mount
  const isForeignLabel = (label: string): boolean =>
    label === STACK_LABEL
      ? !scope.hasStack(labels[label])
      : label.startsWith('skein.') && !VOLUME_LABELS.has(label)
  const excesses = Object.keys(labels)
    .filter(isForeignLabel)
    .map((label): Excess => ({ field, subject: `this value of the label ${label}`, grants: [] }))
  if (name === '' || isOwnVolumeName(scope, name)) return excesses
  return [...excesses, { field, subject: `the volume ${name}`, grants: [`volume=${name}`] }]
}

/** Whether the name is one that the key may give to a volume, and no other stack has used first. */
export function isOwnVolumeName(scope: KeyScope, name: string): boolean {
  const [, group] = GROUP_ANCHOR.exec(name) ?? []
  if (scope.stackForName(group === undefined ? fixedStart(name) : `${group}_`) === undefined)
    return false
  if (mountsOf(scope).some(({ Source }) => Source === name)) return true
  return !scope.otherServices
    .flatMap(({ spec, previousSpec = spec }) => [spec, previousSpec].flatMap(volumeNames))
    .some((other) => fixedStart(other) !== '' && mayBeSameVolume(name, other))
}

/** Whether the key's stacks have already mounted this volume, with the same options. */
export function usesVolume(scope: KeyScope, mount: MountSpec): boolean {
  return mountsOf(scope).some((other) => {
    return other.Source === mount.Source && isDeepStrictEqual(optionsOf(other), optionsOf(mount))
  })
}

function mountsOf({ services }: KeyScope): MountSpec[] {
  return services.flatMap(({ spec, previousSpec = spec }) =>
    [spec, previousSpec].flatMap(volumeMounts),
  )
}

export function optionsOf({ VolumeOptions }: MountSpec): Labels {
  return { ...VolumeOptions?.DriverConfig?.Options }
}

export function volumeMounts({ TaskTemplate }: ServiceSpec): MountSpec[] {
  const { Mounts: mounts = [] } = TaskTemplate.ContainerSpec
  return mounts.filter(({ Type, Source }) => Type === 'volume' && Source)
}

export function volumeNames(spec: ServiceSpec): string[] {
  return volumeMounts(spec).flatMap(({ Source }) => Source ?? [])
}

/** A template may expand to anything. */
export function mayBeSameVolume(a: string, b: string): boolean {
  return a === b || covers(a, b) || covers(b, a)
}

function covers(pattern: string, name: string): boolean {
  return pattern.includes('{{') && name.startsWith(fixedStart(pattern))
}

function fixedStart(name: string): string {
  return name.replace(/\{\{.*/s, '')
}
