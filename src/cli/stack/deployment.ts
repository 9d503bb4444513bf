/**
 * Brings a stack into the swarm: what its services need first, then the services, each after those
 * that it depends on. Nothing is sent before the whole stack could be made into requests, so a
 * mistake in a file leaves the swarm as it was.
 */
import { indentedMessage } from '../../base/printable.ts'
import type { StackContext } from '../../compose/file-references.ts'
import type { LoadedStack } from '../../compose/load.ts'
import { fileObjectBodies, networkSpecs } from '../../compose/specs/object-specs.ts'
import { serviceSpec } from '../../compose/specs/service-spec.ts'
import { IMAGE_LABEL, nameInSwarm } from '../../compose/stack-names.ts'
import { dependenciesOf, startOrder } from '../../compose/start-order.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { CommandContext } from '../parser/command.ts'
import { ApiError } from '../client/connection.ts'
import { registryAuthHeader } from '../client/docker-credentials.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import type { ServiceJson } from '../client/swarm-api.ts'
import { DependencyWait } from './dependency-wait.ts'
import { StackFiles } from './files.ts'
import { stackObjects } from './objects.ts'
import type { StackObjects } from './objects.ts'

/** How a stack is deployed. */
export interface DeployOptions {
  readonly name: string
  /** Removes services that the files do not have. */
  readonly prune: boolean
  /** Whether a tag is looked up again, always or when the files name another one. */
  readonly resolveImage: 'always' | 'changed' | 'never'
  readonly withRegistryAuth: boolean
  /** Does not wait for what services depend on. */
  readonly detach: boolean
}

/** How often an update is tried when somebody else changes the service at the same time. */
const UPDATE_TRIES = 3

/** Networks that every node has. */
const NODE_NETWORKS: ReadonlySet<string> = new Set(['host', 'bridge', 'none'])

/** Deploys one stack once. */
export class Deployment {
  readonly #context: CommandContext
  readonly #api: SwarmApi
  readonly #loaded: LoadedStack
  readonly #options: DeployOptions
  readonly #files: StackFiles

  constructor(context: CommandContext, loaded: LoadedStack, options: DeployOptions) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
    this.#loaded = loaded
    this.#options = options
    this.#files = new StackFiles(context, loaded, options.name)
  }

  /** Resolves to the ids of the stack's services. @throws ApiError, INVALID_ARGUMENT */
  async run(): Promise<string[]> {
    const { stack, located, variables } = this.#loaded
    const { name } = this.#options
    const at = { name, variables }
    const groups = located(() => startOrder(stack.services))
    const bodies = located(() => ({
      secrets: fileObjectBodies(stack, 'secrets', at),
      configs: fileObjectBodies(stack, 'configs', at),
    }))
    const there = await stackObjects(this.#api, name)
    await this.#checkNetworks()
    const planned = await this.#files.find(bodies)
    // Faults of any service show here; ids of what is still to be made do not matter for that.
    for (const service of Object.keys(stack.services)) this.#spec(service, planned)
    if (this.#options.prune) await this.#prune(there)
    await this.#createNetworks(there)
    const files = await this.#files.put(bodies)
    return this.#deployServices(groups, there, files)
  }

  #print(line: string): void {
    this.#context.console.write(`${line}\n`)
  }

  #spec(service: string, files: Pick<StackContext, 'secrets' | 'configs'>): ServiceSpec {
    const context = { ...files, stack: this.#loaded.stack, name: this.#options.name }
    return this.#loaded.located(() => serviceSpec(service, context))
  }

  async #checkNetworks(): Promise<void> {
    for (const title of networkSpecs(this.#loaded.stack, this.#options.name).external) {
      if (NODE_NETWORKS.has(title)) continue
      try {
        await this.#api.network(title)
      } catch (error) {
        if (!(error instanceof ApiError) || error.status !== 404) throw error
        const advice = `make it first: skein network create ${title}`
        throw this.#networkFault(title, `the swarm has no network "${title}"; ${advice}`)
      }
    }
  }

  #networkFault(title: string, message: string): Error {
    const { stack, fault } = this.#loaded
    const name = Object.keys(stack.networks).find(
      (one) => nameInSwarm(this.#options.name, one, stack.networks[one]) === title,
    )
    return fault(['networks', name ?? title], message)
  }

  async #prune({ services }: StackObjects): Promise<void> {
    const { stack } = this.#loaded
    const wanted = Object.keys(stack.services).map((one) => nameInSwarm(this.#options.name, one))
    for (const { ID, Spec } of services) {
      if (wanted.includes(Spec.Name)) continue
      this.#print(`Removing service ${Spec.Name}`)
      await this.#context.client.call('DELETE', `/services/${ID}`)
    }
  }

  async #createNetworks({ networks }: StackObjects): Promise<void> {
    const there = new Set(networks.map((one) => one.Name))
    for (const spec of networkSpecs(this.#loaded.stack, this.#options.name).own) {
      if (there.has(spec.Name)) continue
      this.#print(`Creating network ${spec.Name}`)
      try {
        await this.#api.createNetwork(spec)
      } catch (error) {
        if (!(error instanceof ApiError)) throw error
        throw this.#networkFault(spec.Name, `the daemon refuses it: ${error.message}`)
      }
    }
  }

  async #deployServices(
    groups: readonly (readonly string[])[],
    { services }: StackObjects,
    files: Pick<StackContext, 'secrets' | 'configs'>,
  ): Promise<string[]> {
    const there = new Map(services.map((service) => [service.Spec.Name, service]))
    const ids = new Map<string, string>()
    const wait = new DependencyWait(this.#context, this.#api)
    for (const name of groups.flat()) {
      const title = nameInSwarm(this.#options.name, name)
      if (!this.#options.detach) {
        for (const dependency of dependenciesOf(this.#loaded.stack.services, name)) {
          await wait.until(ids.get(dependency.name) ?? '', dependency.condition, title)
        }
      }
      ids.set(name, await this.#deployService(name, this.#spec(name, files), there.get(title)))
    }
    return [...ids.values()]
  }

  async #deployService(
    name: string,
    spec: ServiceSpec,
    before: ServiceJson | undefined,
  ): Promise<string> {
    try {
      const { id, warnings } =
        before === undefined ? await this.#create(spec) : await this.#update(spec, before)
      for (const warning of warnings)
        this.#context.console.writeError(`${indentedMessage(warning)}\n`)
      return id
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      throw this.#loaded.fault(['services', name], `the daemon refuses it: ${error.message}`)
    }
  }

  async #create(spec: ServiceSpec): Promise<Deployed> {
    this.#print(`Creating service ${spec.Name}`)
    const created = await this.#api.createService(spec, this.#account(spec))
    return { id: created.ID, warnings: created.Warnings ?? [] }
  }

  async #update(spec: ServiceSpec, found: ServiceJson): Promise<Deployed> {
    this.#print(`Updating service ${spec.Name} (id: ${found.ID})`)
    for (let tries = 1, before = found; ; tries++) {
      const next = this.#withKnownImage(spec, before.Spec)
      try {
        const answer = await this.#api.updateService(before, next, this.#account(spec))
        return { id: found.ID, warnings: answer.Warnings ?? [] }
      } catch (error) {
        if (!(error instanceof ApiError) || error.status !== 409 || tries === UPDATE_TRIES) {
          throw error
        }
        before = await this.#api.service(found.ID)
      }
    }
  }

  /** What the swarm keeps of a service that a file does not say. */
  #withKnownImage(spec: ServiceSpec, before: ServiceSpec): ServiceSpec {
    const template = { ...spec.TaskTemplate, ForceUpdate: before.TaskTemplate.ForceUpdate ?? 0 }
    const isSame = spec.Labels?.[IMAGE_LABEL] === before.Labels?.[IMAGE_LABEL]
    if (this.#options.resolveImage === 'always' || !isSame)
      return { ...spec, TaskTemplate: template }
    const { ContainerSpec: container, Placement: placement } = before.TaskTemplate
    const platforms = placement?.Platforms
    return {
      ...spec,
      TaskTemplate: {
        ...template,
        ContainerSpec: { ...template.ContainerSpec, Image: container.Image },
        Placement: {
          ...template.Placement,
          ...(platforms === undefined ? {} : { Platforms: platforms }),
        },
      },
    }
  }

  #account(spec: ServiceSpec): Readonly<Record<string, string>> {
    if (!this.#options.withRegistryAuth) return {}
    return registryAuthHeader(spec.TaskTemplate.ContainerSpec.Image, this.#context.environment)
  }
}

/** A service after its request. */
interface Deployed {
  readonly id: string
  readonly warnings: readonly string[]
}
