/** A stack whose bind mounts are being replaced, and the state of the swarm that decides how. */
import { createHash } from 'node:crypto'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { defined } from '../../base/assert.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { SecretOrConfig, Service } from '../../compose/schema.ts'
import type { Mount } from '../../compose/short-forms.ts'
import { nameInSwarm, objectName } from '../../compose/stack-names.ts'
import { FILES_LABEL, archivePartPath } from '../../store/specs/compose-mounts.ts'
import { PIN, VOLUMES_LABEL } from '../../store/specs/service-labels.ts'
import type { Labels, TaskSpec } from '../../store/specs/spec.ts'
import type { Content } from './archives.ts'
import type { LocalSource } from '../readable-changes.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import { ownValue } from '../../base/reserved-key.ts'
import type { Path } from '../../compose/errors.ts'

/** A secret's name has at most 64 characters, including the hash, the part and the version. */
const READABLE_LENGTH_MAX = 44

/** One entry in a service's `volumes`. */
export interface Bind {
  readonly service: string
  readonly index: number
  readonly mount: Mount
}

export interface DataFolder {
  readonly label: string
  readonly content: Content
  /** The volumes that hold the data. There are none before the first deployment. */
  readonly locations: readonly ListedVolumeJson[]
}

export interface SwarmFacts {
  /** The stack's services. */
  readonly services: readonly ServiceJson[]
  /** The stack's tasks that should be running. */
  readonly tasks: readonly TaskJson[]
  readonly volumes: readonly ListedVolumeJson[]
  /** One sentence for each node that did not list its volumes. */
  readonly silences?: readonly string[]
  /** Whether some nodes may still run 0.4.0. */
  readonly hasOldNodes?: boolean
}

export function bindsOf({ stack }: LoadedStack): Bind[] {
  return Object.entries(stack.services).flatMap(([service, { volumes = [] }]) =>
    volumes.flatMap((mount, index) =>
      mount.type === 'bind' && mount.source && mount.target ? { service, index, mount } : [],
    ),
  )
}

export class StackDraft {
  readonly loaded: LoadedStack
  readonly swarm: SwarmFacts
  readonly notices = new Set<string>()
  readonly problems: string[] = []
  /** The files for each volume that has to be uploaded. */
  readonly uploads = new Map<string, Content>()
  /** The local source of each archive and volume, by its name. */
  readonly sources = new Map<string, LocalSource>()
  readonly dataFolders: DataFolder[] = []
  readonly #name: string
  readonly #services: Record<string, Service>
  readonly #volumes: Record<string, { readonly name: string }> = {}
  readonly #secrets: Record<string, SecretOrConfig> = {}
  /** The contents of those secrets, under paths that the loader never produces. */
  readonly #parts = new Map<string, Buffer>()

  constructor(loaded: LoadedStack, name: string, swarm: SwarmFacts) {
    this.loaded = loaded
    this.swarm = swarm
    this.#name = name
    this.#services = { ...loaded.stack.services }
  }

  result(): LoadedStack {
    const { stack, access } = this.loaded
    return {
      ...this.loaded,
      stack: {
        ...stack,
        services: this.#services,
        volumes: { ...stack.volumes, ...this.#volumes },
        secrets: { ...stack.secrets, ...this.#secrets },
      },
      access: { ...access, readBytes: (path) => this.#parts.get(path) ?? access.readBytes(path) },
    }
  }

  /** Names a volume or an archive. Existing data is found by this name, so it must never change. */
  objectName(kind: string, subject: string): string {
    const hash = createHash('sha256').update([this.#name, kind, subject].join('\0')).digest('hex')
    const words = subject.match(/[A-Za-z\d]+/g) ?? ['project']
    return `${`${this.#name}_${words.join('-')}`.slice(0, READABLE_LENGTH_MAX)}-${hash.slice(0, 8)}`
  }

  fullName(service: string): string {
    return objectName({ stack: this.loaded.stack, name: this.#name }, 'services', service)
  }

  service(name: string): Service {
    return defined(this.#services[name], 'a service of the stack')
  }

  isGlobal(service: string): boolean {
    return this.service(service).deploy?.mode?.startsWith('global') === true
  }

  /** Whether the service has tasks on every node or at every site, so that no node is its home. */
  isEverywhere(service: string): boolean {
    const { labels } = this.service(service).deploy ?? {}
    return this.isGlobal(service) || labels?.[PER_SITE_LABEL] !== undefined
  }

  hasOneTask(service: string): boolean {
    const { deploy, scale = 1 } = this.service(service)
    return !this.isEverywhere(service) && (deploy?.replicas ?? scale) <= 1
  }

  /** Returns what the service runs now, if it has been deployed. */
  deployed(service: string): TaskSpec | undefined {
    return this.deployedService(service)?.Spec.TaskTemplate
  }

  deployedService(service: string): ServiceJson | undefined {
    const name = this.fullName(service)
    return this.swarm.services.find(({ Spec }) => Spec.Name === name)
  }

  /** Returns the names that the service's named volumes have in the swarm. */
  volumeNames(service: string): string[] {
    const declared = { ...this.loaded.stack.volumes, ...this.#volumes }
    return (this.service(service).volumes ?? []).flatMap(({ type, source }) =>
      type === 'volume' && source
        ? nameInSwarm(this.#name, source, ownValue(declared, source))
        : [],
    )
  }

  /** Returns the IDs of the nodes on which the service runs now. */
  nodesRunning(service: string): string[] {
    const id = this.deployedService(service)?.ID
    return this.swarm.tasks.flatMap(({ ServiceID, NodeID = '', Status }) =>
      ServiceID === id && Status.State === 'running' ? NodeID : [],
    )
  }

  /** Whether a service that is not part of this deployment writes to the volume. */
  hasUnlistedWriter(volume: string): boolean {
    const listed = new Set(Object.keys(this.#services).map((service) => this.fullName(service)))
    return this.swarm.services
      .filter(({ Spec }) => !listed.has(Spec.Name))
      .flatMap(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Mounts ?? [])
      .some(({ Source, ReadOnly }) => Source === volume && ReadOnly !== true)
  }

  locationsOf(volume: string): ListedVolumeJson[] {
    return this.swarm.volumes.filter(({ Name }) => Name === volume)
  }

  refuse({ service, index }: Bind, message: string): void {
    this.refuseAt(['services', service, 'volumes', index], message)
  }

  refuseAt(path: Path, message: string): void {
    this.problems.push(this.loaded.errorAt(path, message).message)
  }

  /** Replaces a mount, or removes it if there are no replacements. */
  replace({ service, mount }: Bind, ...replacements: readonly Mount[]): void {
    const { volumes = [] } = this.service(service)
    this.#change(service, {
      volumes: volumes.flatMap((old) => (old === mount ? replacements : old)),
    })
  }

  addMount(service: string, mount: Mount): void {
    this.#change(service, { volumes: [...(this.service(service).volumes ?? []), mount] })
  }

  addVolume(name: string): void {
    this.#volumes[name] = { name }
  }

  /** Gives a service an archive's secrets. An undefined part keeps its content in the swarm. */
  addArchive(service: string, archive: string, parts: readonly (Buffer | undefined)[]): void {
    for (const [index, part] of parts.entries()) {
      const name = `${archive}.${index}`
      const file = `archive ${name}`
      this.#secrets[name] =
        part === undefined
          ? { name, external: true }
          : { name, file, labels: { [FILES_LABEL]: archive } }
      if (part !== undefined) this.#parts.set(file, part)
      const others = (this.service(service).secrets ?? []).filter(({ source }) => source !== name)
      const reference = { source: name, target: archivePartPath(archive, index) }
      this.#change(service, { secrets: [...others, reference] })
    }
  }

  /** Counts the parts of an archive that deployed services use. */
  deployedParts(archive: string): number {
    const names = this.swarm.services
      .flatMap(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Secrets ?? [])
      .map(({ SecretName }) => SecretName)
    return new Set(names.filter((name) => name.startsWith(`${archive}.`))).size
  }

  pin(service: string): void {
    this.label(service, { [VOLUMES_LABEL]: PIN })
  }

  label(service: string, added: Labels): void {
    const { deploy } = this.service(service)
    this.#change(service, { deploy: { ...deploy, labels: { ...deploy?.labels, ...added } } })
  }

  constrain(service: string, added: readonly string[]): void {
    const { deploy } = this.service(service)
    const constraints = [...new Set([...(deploy?.placement?.constraints ?? []), ...added])]
    const placement = { ...deploy?.placement, constraints }
    this.#change(service, { deploy: { ...deploy, placement } })
  }

  #change(service: string, change: Service): void {
    this.#services[service] = { ...this.service(service), ...change }
  }
}
