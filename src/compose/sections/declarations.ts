/** Writes what a stack's services refer to, and collects the top-level sections that declare it. */
import type { Stack } from '../load.ts'
import { DEFAULT_NETWORK, nameInSwarm } from '../stack-names.ts'
import { isArchivePart, isComposeMount } from '../../store/specs/compose-mounts.ts'
import { withoutPasswords } from '../../store/specs/local-volume.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import type { FileTarget, MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { compact, size, userLabels, type Section } from './service-section.ts'

type Kind = Exclude<keyof Stack, 'version' | 'services' | 'dialect' | 'extensions'>
type Declaration = readonly [key: string, section: Section]

const MODE_DEFAULT = 0o444

/** The mounts that `skein deploy` has made from local files are not for editing. */
export function isEditable(mount: MountSpec): boolean {
  return ['volume', 'bind', 'tmpfs'].includes(mount.Type) && !isComposeMount(mount)
}

/** Networks, secrets and configs are declared as external, so a deployment leaves them alone. */
export class Declarations {
  readonly #stack: string
  readonly #networkNames: ReadonlyMap<string, string>
  /** The declarations, by the object's name in the swarm. */
  readonly #objects = new Map<Kind, Map<string, Declaration>>()

  /** `networkNames` is keyed by ID. */
  constructor(stack: string, networkNames: ReadonlyMap<string, string>) {
    this.#stack = stack
    this.#networkNames = networkNames
  }

  sections(): Section {
    const entries = [...this.#objects].map(([kind, objects]) => [
      kind,
      Object.fromEntries(objects.values()),
    ])
    return Object.fromEntries(entries)
  }

  /** `key` is the service's name in the file. */
  referencesOf(key: string, spec: ServiceSpec): Section {
    const { Mounts = [], Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec
    return {
      networks: this.#networks(key, spec),
      volumes: Mounts.filter(isEditable).map((mount) => this.#mount(mount)),
      secrets: Secrets.flatMap(({ SecretName, File }) => this.#file('secrets', SecretName, File)),
      configs: Configs.flatMap(({ ConfigName, File }) => this.#file('configs', ConfigName, File)),
    }
  }

  /** Returns the object's key, which is its name without the stack's prefix if that is possible. */
  #declare(kind: Kind, name: string, section: (key: string) => Section): string {
    const objects = this.#objects.get(kind) ?? new Map<string, Declaration>()
    this.#objects.set(kind, objects)
    const [known] = objects.get(name) ?? []
    if (known !== undefined) return known
    const prefix = nameInSwarm(this.#stack, '')
    const short = name.startsWith(prefix) && name !== prefix ? name.slice(prefix.length) : name
    const plain = short.replaceAll(/[^\w.-]+|^x-/g, '_')
    const taken = new Set([...objects.values()].map(([key]) => key))
    let key = plain
    for (let count = 2; taken.has(key); count++) key = `${plain}-${count}`
    objects.set(name, [key, section(key)])
    return key
  }

  #external(kind: Kind, name: string): string {
    return this.#declare(kind, name, () => ({ name, external: true }))
  }

  #networks(service: string, spec: ServiceSpec): Section | readonly string[] {
    const attachments = spec.TaskTemplate.Networks ?? spec.Networks ?? []
    const entries = attachments.map(({ Target, Aliases = [], DriverOpts }) => {
      const key = this.#external('networks', this.#networkNames.get(Target) ?? Target)
      const aliases = Aliases.filter((alias) => alias !== service)
      return [key, compact({ aliases, driver_opts: DriverOpts })] as const
    })
    if (entries.some(([, options]) => Object.keys(options).length > 0)) {
      return Object.fromEntries(entries)
    }
    const keys = entries.map(([key]) => key)
    return keys.join() === DEFAULT_NETWORK ? [] : keys
  }

  #mount(mount: MountSpec): string | Section {
    const { Type: type, Source = '', Target: target, VolumeOptions, TmpfsOptions } = mount
    const source = type === 'volume' && Source !== '' ? this.#volume(Source, mount) : Source
    const options = compact({
      bind: compact({
        propagation: mount.BindOptions?.Propagation,
        create_host_path: mount.BindOptions?.CreateMountpoint,
      }),
      volume: compact({ nocopy: VolumeOptions?.NoCopy, subpath: VolumeOptions?.Subpath }),
      tmpfs: compact({ size: size(TmpfsOptions?.SizeBytes), mode: octal(TmpfsOptions?.Mode) }),
    })
    const isShort =
      /^[\w/][^:]*:[^:]+$/.test(`${source}:${target}`) && Object.keys(options).length === 0
    if (isShort) return `${source}:${target}${mount.ReadOnly === true ? ':ro' : ''}`
    return compact({ type, source, target, read_only: mount.ReadOnly, ...options })
  }

  #volume(
    name: string,
    { VolumeOptions: { Labels, DriverConfig: driver } = {} }: MountSpec,
  ): string {
    const options = Object.entries(driver?.Options ?? {})
    return this.#declare('volumes', name, (key) =>
      compact({
        name: name === nameInSwarm(this.#stack, key) ? undefined : name,
        external: Labels?.[STACK_LABEL] === undefined && driver === undefined,
        driver: driver?.Name,
        driver_opts: Object.fromEntries(
          options.map(([option, value]) => [option, withoutPasswords(value)]),
        ),
        labels: userLabels(Labels),
      }),
    )
  }

  #file(kind: Kind, name: string, file: FileTarget | undefined): (string | Section)[] {
    if (file === undefined || isArchivePart({ path: file.Name })) return []
    const source = this.#external(kind, name)
    const { Name: target, UID = '0', GID = '0', Mode = MODE_DEFAULT } = file
    const options = compact({
      target: target !== source && target,
      uid: UID !== '0' && UID,
      gid: GID !== '0' && GID,
      mode: Mode !== MODE_DEFAULT && octal(Mode),
    })
    return [Object.keys(options).length === 0 ? source : { source, ...options }]
  }
}

function octal(mode: number | undefined): string | undefined {
  return mode === undefined ? undefined : `0${mode.toString(8)}`
}
