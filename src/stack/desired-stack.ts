/**
 * Converts a loaded stack to specs. The result needs neither the stack's files nor its variables,
 * so the leader can deploy it.
 */
import type { DesiredFile, DesiredNetwork } from '../api/stacks/deployment-json.ts'
import type { DesiredService, DesiredStack } from '../api/stacks/deployment-json.ts'
import { isSwarmError } from '../base/errors.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { dataLabel } from '../compose/dialect/data-label.ts'
import { PathError, type Path } from '../compose/errors.ts'
import { isReferenced } from '../compose/file-references.ts'
import type { LoadedStack, Stack } from '../compose/load.ts'
import { networkSpecs, secretOrConfigBody } from '../compose/specs/object-specs.ts'
import { mapValues } from '../compose/specs/resolve-content.ts'
import { buildServiceSpec } from '../compose/specs/service-spec.ts'
import { objectName } from '../compose/stack-names.ts'
import { dependenciesOf, startOrder } from '../compose/start-order.ts'
import { VOLUMES_LABEL } from '../store/specs/service-labels.ts'
import type { Labels, ServiceSpec } from '../store/specs/spec.ts'
import { SECRET_AND_CONFIG_KINDS } from './objects.ts'
import type { FileKind } from './steps.ts'
import { writtenKey } from '../compose/dialect/single-host.ts'

/** Networks that every node has. */
const NODE_NETWORKS: ReadonlySet<string> = new Set(['host', 'bridge', 'none'])

export interface StackOptions {
  readonly name: string
  /** Whether to remove services that are no longer in the files. */
  readonly prune: boolean
  /** Whether the stack is a bundle's. It then treats files and labels as Compose rules do. */
  readonly isBundle?: boolean
  /** The stack file before it was edited. If it is given, only the edits are deployed. */
  readonly base?: Stack | undefined
}

/** The fields of a service that depend on how its image and its files reach the swarm. */
export type Delivery = Pick<
  DesiredService,
  'Spec' | 'Query' | 'RegistryAuth' | 'KeepsImage' | 'Uploads'
>

interface Sources {
  readonly deliveryOf: (spec: ServiceSpec) => Delivery
  /** Returns the labels that an operator has added to the service, and that it would keep. */
  readonly addedLabels: (spec: ServiceSpec) => Labels
}

export class StackDescription {
  readonly desired: DesiredStack
  /** Errors with file and line. The stack must not be deployed if there are any. */
  readonly problems: Error[] = []
  /** The secrets and configs whose content could not be read. */
  readonly unreadable: { readonly kind: FileKind; readonly name: string }[] = []
  readonly #loaded: LoadedStack
  readonly #options: StackOptions
  readonly #sources: Sources

  constructor(loaded: LoadedStack, options: StackOptions, sources: Sources) {
    this.#loaded = loaded
    this.#options = options
    this.#sources = sources
    const { name, base, isBundle = false } = options
    const namesOf = (keys: readonly string[]): string[] =>
      keys.map((key) => objectName({ stack: loaded.stack, name }, 'services', key))
    const isCompose = loaded.stack.dialect === 'compose'
    const rotation = isBundle ? '1' : undefined
    this.desired = {
      Compose: isCompose,
      Prune: options.prune,
      Spared: isCompose ? namesOf(loaded.disabledServices) : [],
      KeepsLabels: isCompose || isBundle,
      Networks: this.#networks(),
      Files: SECRET_AND_CONFIG_KINDS.flatMap((kind) => this.#files(kind)),
      Stages: this.#stages(),
      ...withoutUndefined({
        EditedFrom: base && namesOf(Object.keys(base.services)),
        Rotate: isCompose ? ('changed' as const) : rotation,
      }),
    }
  }

  #location(path: Path): string {
    return this.#loaded.errorAt(path, '').message
  }

  /** Returns the result of `action`, or records its error and returns undefined. */
  #attempt<T>(action: () => T): T | undefined {
    try {
      return this.#loaded.withLocation(action)
    } catch (error) {
      if (!(error instanceof PathError) && !isSwarmError(error)) throw error
      this.problems.push(error)
      return undefined
    }
  }

  #networks(): DesiredNetwork[] {
    const [{ stack }, { name }] = [this.#loaded, this.#options]
    const describe = (Name: string): DesiredNetwork => {
      const isNamed = (key: string): boolean =>
        objectName({ stack, name }, 'networks', key) === Name
      const Key = writtenKey(stack, Object.keys(stack.networks).find(isNamed) ?? 'default')
      return { Key, Name, Location: this.#location(['networks', Key]) }
    }
    const { own, external } = networkSpecs(stack, name)
    return [
      ...external.filter((each) => !NODE_NETWORKS.has(each)).map(describe),
      ...own.map((Spec) => ({ ...describe(Spec.Name), Spec })),
    ]
  }

  #files(Kind: FileKind): DesiredFile[] {
    const [{ stack, variables, access }, { name }] = [this.#loaded, this.#options]
    return Object.entries(stack[Kind]).flatMap(([Key, object]) => {
      const Name = objectName({ stack, name }, Kind, Key)
      const file = { Kind, Key, Name, Location: this.#location([Kind, Key]) }
      const isUsed = isReferenced(stack, Kind, Key)
      if (object.external === true) return isUsed ? file : []
      // Compose reads only the files that a running service uses.
      if (stack.dialect === 'compose' && !isUsed) return []
      const Spec = this.#attempt(() =>
        secretOrConfigBody(stack, Kind, Key, { name, variables, access }),
      )
      if (Spec === undefined) this.unreadable.push({ kind: Kind, name: Name })
      return Spec === undefined ? [] : { ...file, Spec }
    })
  }

  #stages(): DesiredService[][] {
    const [{ stack }, { base }] = [this.#loaded, this.#options]
    const order = this.#attempt(() => startOrder(stack.services))
    const specs = mapValues(stack.services, (_, key) => this.#attempt(() => this.#spec(stack, key)))
    const defaults = this.#defaultLabels(specs)
    const describe = (Key: string): DesiredService | [] => {
      const spec = specs[Key]
      if (spec === undefined) return []
      const isEdited = base !== undefined && Object.hasOwn(base.services, Key)
      const Base = isEdited ? this.#attempt(() => this.#spec(base, Key)) : undefined
      return {
        Key,
        Name: spec.Name,
        Location: this.#location(['services', Key]),
        DefaultLabels: defaults[Key] ?? {},
        Dependencies: order === undefined ? [] : dependenciesOf(stack.services, Key),
        ...this.#sources.deliveryOf(spec),
        ...withoutUndefined({ Base }),
      }
    }
    return (order ?? [Object.keys(stack.services)]).map((keys) => keys.flatMap(describe))
  }

  /** Leaves out the label that Compose rules imply. @throws PathError */
  #spec(stack: Stack, key: string): ServiceSpec {
    const { name } = this.#options
    const ids = (kind: FileKind): Map<string, string> =>
      new Map(Object.keys(stack[kind]).map((id) => [objectName({ stack, name }, kind, id), '']))
    const context = { stack, name, secrets: ids('secrets'), configs: ids('configs') }
    const spec = buildServiceSpec(key, context)
    if (stack.services[key]?.deploy?.labels?.[VOLUMES_LABEL] !== undefined) return spec
    const { [VOLUMES_LABEL]: _implied, ...Labels } = spec.Labels ?? {}
    return { ...spec, Labels }
  }

  /** The implied label depends on the standbys and copies that an operator has added. */
  #defaultLabels(specs: Record<string, ServiceSpec | undefined>): Record<string, Labels> {
    const { stack } = this.#loaded
    if (stack.dialect !== 'compose') return {}
    const services = mapValues(stack.services, (service, key) => {
      const added = specs[key] && this.#sources.addedLabels(specs[key])
      const labels = { ...added, ...service.deploy?.labels }
      return { ...service, deploy: { ...service.deploy, labels } }
    })
    return mapValues(services, (service) => dataLabel(service, { ...stack, services }))
  }
}
