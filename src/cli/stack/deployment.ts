/**
 * Deploys a stack: first the networks, secrets and configs, then the services in dependency order.
 * Nothing is changed until the whole stack has been converted to requests and its images have been
 * built, so an error in a file or a failed build leaves the running stack untouched.
 */
import { indentedMessage } from '../../base/printable.ts'
import type { StackContext } from '../../compose/file-references.ts'
import type { LoadedStack } from '../../compose/load.ts'
import { secretOrConfigBodies, networkSpecs } from '../../compose/specs/object-specs.ts'
import { buildServiceSpec } from '../../compose/specs/service-spec.ts'
import { IMAGE_LABEL, nameInSwarm } from '../../compose/stack-names.ts'
import { dependenciesOf, startOrder } from '../../compose/start-order.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { CommandContext } from '../parser/command.ts'
import { ApiError } from '../client/connection.ts'
import { registryAuthHeader } from '../client/docker-credentials.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import type { ServiceJson } from '../client/swarm-api.ts'
import type { StackBuilds } from './builds.ts'
import { DependencyWaiter } from './dependency-waiter.ts'
import { StackSecretsAndConfigs } from './secrets-and-configs.ts'
import { fetchStackObjects } from './objects.ts'
import type { StackObjects } from './objects.ts'

export interface DeployOptions {
  readonly name: string
  /** Whether to remove services that are no longer in the files. */
  readonly prune: boolean
  /**
   * When to resolve an image tag again. With `changed`, it is resolved only if the stack files name
   * a different image.
   */
  readonly resolveImage: 'always' | 'changed' | 'never'
  readonly withRegistryAuth: boolean
  /** Whether to skip waiting for dependencies. */
  readonly detach: boolean
  /** The images to build first. They are deployed whatever `resolveImage` says. */
  readonly builds?: StackBuilds | undefined
}

/** Maximum number of attempts at an update that conflicts with a concurrent change. */
const UPDATE_ATTEMPTS_MAX = 3

/** Networks that every node has. */
const NODE_NETWORKS: ReadonlySet<string> = new Set(['host', 'bridge', 'none'])

/** A single deployment of a stack. */
export class Deployment {
  readonly #context: CommandContext
  readonly #api: SwarmApi
  readonly #loaded: LoadedStack
  readonly #options: DeployOptions
  readonly #secretsAndConfigs: StackSecretsAndConfigs

  constructor(context: CommandContext, loaded: LoadedStack, options: DeployOptions) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
    this.#loaded = loaded
    this.#options = options
    this.#secretsAndConfigs = new StackSecretsAndConfigs(context, loaded, options.name)
  }

  /**
   * Resolves to the IDs of the stack's services.
   * @throws ApiError, INVALID_ARGUMENT
   */
  async run(): Promise<string[]> {
    const { stack, withLocation, variables } = this.#loaded
    const { name } = this.#options
    const scope = { name, variables }
    const groups = withLocation(() => startOrder(stack.services))
    const bodies = withLocation(() => ({
      secrets: secretOrConfigBodies(stack, 'secrets', scope),
      configs: secretOrConfigBodies(stack, 'configs', scope),
    }))
    const existing = await fetchStackObjects(this.#api, name)
    await this.#checkNetworks()
    const planned = await this.#secretsAndConfigs.find(bodies)
    // Build every spec first to surface errors early. The IDs of objects that do not exist yet are
    // not needed for that.
    for (const service of Object.keys(stack.services)) this.#buildSpec(service, planned)
    await this.#options.builds?.run()
    if (this.#options.prune) await this.#prune(existing)
    await this.#createNetworks(existing)
    const secretAndConfigIds = await this.#secretsAndConfigs.createOrUpdate(bodies)
    return this.#deployServices(groups, existing, secretAndConfigIds)
  }

  #print(line: string): void {
    this.#context.console.write(`${line}\n`)
  }

  #buildSpec(
    service: string,
    secretAndConfigIds: Pick<StackContext, 'secrets' | 'configs'>,
  ): ServiceSpec {
    const context = { ...secretAndConfigIds, stack: this.#loaded.stack, name: this.#options.name }
    return this.#loaded.withLocation(() => buildServiceSpec(service, context))
  }

  async #checkNetworks(): Promise<void> {
    for (const fullName of networkSpecs(this.#loaded.stack, this.#options.name).external) {
      if (NODE_NETWORKS.has(fullName)) continue
      try {
        await this.#api.network(fullName)
      } catch (error) {
        if (!(error instanceof ApiError) || error.status !== 404) throw error
        const advice = `create it first: skein network create ${fullName}`
        throw this.#networkError(
          fullName,
          `network "${fullName}" not found in the swarm; ${advice}`,
        )
      }
    }
  }

  #networkError(fullName: string, message: string): Error {
    const { stack, errorAt } = this.#loaded
    const name = Object.keys(stack.networks).find(
      (item) => nameInSwarm(this.#options.name, item, stack.networks[item]) === fullName,
    )
    return errorAt(['networks', name ?? fullName], message)
  }

  async #prune({ services }: StackObjects): Promise<void> {
    const { stack } = this.#loaded
    const declared = Object.keys(stack.services).map((item) =>
      nameInSwarm(this.#options.name, item),
    )
    for (const { ID, Spec } of services) {
      if (declared.includes(Spec.Name)) continue
      this.#print(`Removing service ${Spec.Name}`)
      await this.#context.client.call('DELETE', `/services/${ID}`)
    }
  }

  async #createNetworks({ networks }: StackObjects): Promise<void> {
    const existing = new Set(networks.map((item) => item.Name))
    for (const spec of networkSpecs(this.#loaded.stack, this.#options.name).own) {
      if (existing.has(spec.Name)) continue
      this.#print(`Creating network ${spec.Name}`)
      try {
        await this.#api.createNetwork(spec)
      } catch (error) {
        if (!(error instanceof ApiError)) throw error
        throw this.#networkError(spec.Name, `rejected by the daemon: ${error.message}`)
      }
    }
  }

  async #deployServices(
    groups: readonly (readonly string[])[],
    { services }: StackObjects,
    secretAndConfigIds: Pick<StackContext, 'secrets' | 'configs'>,
  ): Promise<string[]> {
    const existing = new Map(services.map((service) => [service.Spec.Name, service]))
    const ids = new Map<string, string>()
    const waiter = new DependencyWaiter(this.#context, this.#api)
    for (const name of groups.flat()) {
      const fullName = nameInSwarm(this.#options.name, name)
      if (!this.#options.detach) {
        for (const dependency of dependenciesOf(this.#loaded.stack.services, name)) {
          await waiter.waitFor(ids.get(dependency.name) ?? '', dependency.condition, fullName)
        }
      }
      ids.set(
        name,
        await this.#deployService(
          name,
          this.#buildSpec(name, secretAndConfigIds),
          existing.get(fullName),
        ),
      )
    }
    return [...ids.values()]
  }

  async #deployService(
    name: string,
    spec: ServiceSpec,
    current: ServiceJson | undefined,
  ): Promise<string> {
    await this.#options.builds?.checkUnchanged(spec.TaskTemplate.ContainerSpec.Image)
    try {
      const { id, warnings } =
        current === undefined ? await this.#create(spec) : await this.#update(spec, current)
      for (const warning of warnings)
        this.#context.console.writeError(`${indentedMessage(warning)}\n`)
      return id
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      throw this.#loaded.errorAt(['services', name], `rejected by the daemon: ${error.message}`)
    }
  }

  async #create(spec: ServiceSpec): Promise<DeployResult> {
    this.#print(`Creating service ${spec.Name}`)
    const created = await this.#api.createService(
      spec,
      this.#authHeader(spec),
      this.#pinQuery(spec),
    )
    return { id: created.ID, warnings: created.Warnings ?? [] }
  }

  async #update(spec: ServiceSpec, found: ServiceJson): Promise<DeployResult> {
    this.#print(`Updating service ${spec.Name} (id: ${found.ID})`)
    for (let attempt = 1, current = found; ; attempt++) {
      const next = this.#withPreservedFields(spec, current.Spec)
      try {
        const response = await this.#api.updateService(
          current,
          next,
          this.#authHeader(spec),
          this.#pinQuery(spec),
        )
        return { id: found.ID, warnings: response.Warnings ?? [] }
      } catch (error) {
        if (
          !(error instanceof ApiError) ||
          error.status !== 409 ||
          attempt === UPDATE_ATTEMPTS_MAX
        ) {
          throw error
        }
        current = await this.#api.service(found.ID)
      }
    }
  }

  /**
   * Carries over the values that a stack file does not specify: the force-update counter and,
   * unless the image must be resolved again, its digest and platforms.
   */
  #withPreservedFields(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
    const template = { ...spec.TaskTemplate, ForceUpdate: current.TaskTemplate.ForceUpdate ?? 0 }
    const isSameImage = spec.Labels?.[IMAGE_LABEL] === current.Labels?.[IMAGE_LABEL]
    const isBuilt = this.#options.builds?.hasBuilt(template.ContainerSpec.Image) === true
    if (this.#options.resolveImage === 'always' || !isSameImage || isBuilt)
      return { ...spec, TaskTemplate: template }
    const { ContainerSpec: container, Placement: placement } = current.TaskTemplate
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

  /** The daemon pins every new image to its digest unless the request says otherwise. */
  #pinQuery(spec: ServiceSpec): Readonly<Record<string, string>> {
    const { resolveImage, builds } = this.#options
    const isBuilt = builds?.hasBuilt(spec.TaskTemplate.ContainerSpec.Image) === true
    return resolveImage === 'never' && !isBuilt ? { noResolveImage: '1' } : {}
  }

  #authHeader(spec: ServiceSpec): Readonly<Record<string, string>> {
    if (!this.#options.withRegistryAuth) return {}
    return registryAuthHeader(spec.TaskTemplate.ContainerSpec.Image, this.#context.environment)
  }
}

/** The result of creating or updating a service. */
interface DeployResult {
  readonly id: string
  readonly warnings: readonly string[]
}
