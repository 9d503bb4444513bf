/**
 * Deploys a stack: first the networks, secrets and configs, then the services in dependency order.
 * Nothing is changed until the whole plan has been validated and the images have been built, so a
 * rejected setting or a failed build leaves the running stack untouched.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { defined } from '../base/assert.ts'
import { indentedMessage } from '../base/printable.ts'
import { nameList } from '../base/wording.ts'
import type { LoadedStack } from '../compose/load.ts'
import { IMAGE_LABEL, PROJECT_LABEL } from '../compose/stack-names.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { ApiError, type CallOptions } from '../client/connection.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import type { DeployContext, ImageBuilds } from './deploy-context.ts'
import { DependencyWaiter } from './dependency-waiter.ts'
import { isGated } from './gate-order.ts'
import { StackPlan, type PlanOptions } from './plan.ts'
import { conflictsWith, portName, portsOf, withoutPorts } from './port-conflicts.ts'
import type { ServiceStep, Step } from './steps.ts'
import { assertSupportsCompose, rejectionError, validatePlan } from './validation.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import { planBindMounts, type MountPlan } from './mounts/bind-mounts.ts'
import { serveUploads } from './mounts/uploads.ts'
import { retryIfStopped } from './stopped-services.ts'
import { CommandError } from '../base/command-error.ts'
import { earlyJobWarning } from './early-jobs.ts'

/** The statuses for a lost quorum, a timeout and a full disk, which the file does not cause. */
const OUTAGE_STATUSES = new Set([503, 504, 507])

export interface DeployOptions extends PlanOptions {
  /**
   * When to resolve an image tag again. With `changed`, it is resolved only if the stack files name
   * a different image.
   */
  readonly resolveImage: 'always' | 'changed' | 'never'
  /** Whether to refuse a stack with an image that no node has or can pull. */
  readonly needsImages?: boolean
  /** Returns the header with the registry credentials for an image. By default, none are sent. */
  readonly registryAuth?: ((image: string) => Readonly<Record<string, string>>) | undefined
  /** Whether to skip waiting for dependencies. */
  readonly detach: boolean
  /** How long a dependency may take to become healthy or to complete. Zero means no limit. */
  readonly timeoutMs: number
  /** Whether the client only records the changes, so that there is nothing to wait for. */
  readonly isDryRun: boolean
  /** The images to build first. They are deployed whatever `resolveImage` says. */
  readonly builds?: ImageBuilds | undefined
  /** Whether the images of a dry run have already been built. */
  readonly isBuilt?: boolean
  /** Signs the images, once they have been built. */
  readonly sign?: (() => Promise<void>) | undefined
  /** Runs when the images are ready and the stack is valid, just before the first change. */
  readonly beforeChanges?: ((plan: StackPlan) => Promise<void>) | undefined
  /** Pins a service's image in place of the daemon, whatever `resolveImage` says. */
  readonly pin?: (spec: ServiceSpec) => ServiceSpec
}

/** Maximum number of attempts at an update that conflicts with a concurrent change. */
const UPDATE_ATTEMPTS_MAX = 3

/** How long to wait for the leader to free a port that moves, and how often to check. */
const PORT_TIMEOUT_MS = 30_000
const PORT_POLL_INTERVAL_MS = 50

/** A single deployment of a stack. */
export class Deployment {
  readonly #context: DeployContext
  readonly #api: SwarmApi
  /** The first step of {@link run} replaces the stack's bind mounts. */
  #loaded: LoadedStack
  readonly #options: DeployOptions
  /** The IDs of the services that have been deployed, by their name in the stack file. */
  readonly #serviceIds = new Map<string, string>()
  /** Registry credentials by image. */
  readonly #authHeaders = new Map<string, Readonly<Record<string, string>>>()

  constructor(context: DeployContext, loaded: LoadedStack, options: DeployOptions) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
    this.#loaded = loaded
    this.#options = options
  }

  /**
   * Resolves to the IDs of the stack's services.
   * @throws ApiError, INVALID_ARGUMENT
   */
  async run(): Promise<string[]> {
    if (this.#loaded.stack.dialect === 'compose') await assertSupportsCompose(this.#api)
    const mounts = await planBindMounts(this.#api, this.#loaded, this.#options.name)
    this.#loaded = mounts.loaded
    let plan = await this.#validatedPlan({ isBuilt: false })
    const { isDryRun, builds, sign, beforeChanges } = this.#options
    if (isDryRun && this.#options.isBuilt !== true) builds?.skip()
    if (!isDryRun && (builds !== undefined || sign !== undefined)) {
      await builds?.run()
      await sign?.()
      // The swarm may have changed during a long build.
      plan = await this.#validatedPlan({ isBuilt: true })
    }
    for (const warning of [...mounts.notices, ...plan.warnings]) this.#warn(warning)
    await beforeChanges?.(plan)
    await this.#carryOut(plan, mounts)
    return [...this.#serviceIds.values()]
  }

  async #carryOut(plan: StackPlan, { uploads }: MountPlan): Promise<void> {
    const signal = this.#context.interruption()
    const waiter = new DependencyWaiter(this.#context, this.#api, this.#options.timeoutMs)
    const services = plan.steps.filter((step) => step.type === 'service')
    this.#warnAboutSkippedGates(services)
    for (const [index, step] of plan.steps.entries()) {
      // Wait for a service's dependencies before other services make way for it.
      const next = plan.steps
        .slice(index)
        .find(({ type }) => type !== 'release' && type !== 'prune')
      if (next?.type === 'service') await this.#waitForDependencies(next, services, waiter)
      if (step.type === 'service') await this.#waitForPorts(step, services)
      this.#stopIfInterrupted(signal)
      try {
        await this.#perform(step, plan)
      } catch (error) {
        if (!(error instanceof ApiError) || OUTAGE_STATUSES.has(error.status)) throw error
        throw rejectionError(this.#loaded, { step, status: error.status, message: error.message })
      }
      const { isDryRun, timeoutMs } = this.#options
      if (step.type !== 'service' || isDryRun) continue
      const id = defined(this.#serviceIds.get(step.name), 'the ID of a deployed service')
      await serveUploads({ ...this.#context, signal }, uploads, { id, spec: step.spec, timeoutMs })
    }
  }

  async #validatedPlan({ isBuilt }: { readonly isBuilt: boolean }): Promise<StackPlan> {
    const plan = await StackPlan.create(this.#api, this.#loaded, this.#options)
    await validatePlan(this.#context.client, this.#loaded, plan, ({ spec, current }) => {
      const { Image: image } = spec.TaskTemplate.ContainerSpec
      const { builds, sign, needsImages } = this.#options
      const isToBuild = builds?.includes(image) === true
      return {
        spec: current === undefined ? this.#pinned(spec) : this.#updatedSpec(spec, current.Spec),
        Query: { ...this.#pinQuery(spec), skipUnchangedJob: '1' },
        RegistryAuth: this.#authHeader(spec)['X-Registry-Auth'],
        NeedsImage: needsImages === true && !isBuilt && !isToBuild,
        awaitsBuild: !isBuilt && (sign !== undefined || isToBuild),
      }
    })
    return plan
  }

  /** With Swarm's rules, Ctrl-C only ends the waits. */
  #stopIfInterrupted(signal: AbortSignal): void {
    if (this.#loaded.stack.dialect !== 'compose' || !signal.aborted) return
    throw new CommandError('Interrupted. To make the remaining changes, deploy again.')
  }

  #warn(message: string): void {
    this.#context.warn(indentedMessage(message))
  }

  async #perform(step: Step, plan: StackPlan): Promise<unknown> {
    switch (step.type) {
      case 'prune':
        this.#context.print(`Removing service ${step.current.Spec.Name}`)
        return await this.#context.client.call('DELETE', `/services/${step.current.ID}`)
      case 'network':
        this.#context.print(`Creating network ${step.spec.Name}`)
        return await this.#api.createNetwork(step.spec)
      case 'secrets':
      case 'configs':
        return plan.ids[step.type].set(step.spec.Name, await this.#deployFile(step, plan))
      case 'release': {
        const ports = step.ports.map(portName).join(', ')
        this.#context.print(`Releasing port ${ports} from service ${step.spec.Name}`)
        // A dry run cannot read the result of an earlier release, so those ports are named again.
        const released = portsOf(step.current.Spec).filter(
          (port) => !portsOf(step.spec).includes(port),
        )
        return await this.#update(step.current, (current) => withoutPorts(current, released))
      }
      case 'service':
        return this.#serviceIds.set(step.name, await this.#deployService(step, plan))
      default:
        return step satisfies never
    }
  }

  /** Creates a secret or config, or updates its labels. Resolves to its ID. */
  async #deployFile(
    step: Extract<Step, { type: 'secrets' | 'configs' }>,
    { rotate }: StackPlan,
  ): Promise<string> {
    const { type: kind, spec, current } = step
    if (current === undefined) {
      this.#context.print(`Creating ${kind.slice(0, -1)} ${spec.Name}`)
      return (await this.#api.createSecretOrConfig(kind, spec)).ID
    }
    if (rotate !== undefined) {
      const { ID: id, Warnings = [] } = await this.#api.deploySecretOrConfig(
        kind,
        current,
        spec,
        rotate,
      )
      if (id !== current.ID) this.#context.print(`Updating ${kind.slice(0, -1)} ${spec.Name}`)
      for (const warning of Warnings) this.#warn(warning)
      return id
    }
    // A secret cannot be read back, so it is always sent and the daemon compares its content.
    const { Labels, Data } = current.Spec
    if (!isDeepStrictEqual(spec, { ...spec, Labels, Data })) {
      const warnings = await this.#api.updateSecretOrConfig(kind, current, spec)
      for (const warning of warnings) this.#warn(warning)
    }
    return current.ID
  }

  #warnAboutSkippedGates(services: readonly ServiceStep[]): void {
    const names = services.filter(isGated).map(({ spec }) => spec.Name)
    if (!this.#options.detach || this.#options.isDryRun || names.length === 0) return
    this.#warn(
      `Warning: --detach skips the depends_on conditions of ${nameList(names, 10)}, so the ` +
        'deployment continues even if a dependency is not ready or fails. To wait, omit --detach.',
    )
  }

  #warnAboutEarlyJob(name: string, { steps }: StackPlan): void {
    const services = steps.filter((step) => step.type === 'service')
    const warning = earlyJobWarning(services, { name, isDryRun: this.#options.isDryRun })
    if (warning !== undefined) this.#warn(warning)
  }

  async #waitForDependencies(
    step: ServiceStep,
    services: readonly ServiceStep[],
    waiter: DependencyWaiter,
  ): Promise<void> {
    if (this.#options.detach) return
    const remaining = services.slice(services.indexOf(step)).map(({ spec }) => spec.Name)
    for (const { name, condition } of step.dependencies) {
      const id = defined(this.#serviceIds.get(name), 'the ID of a deployed dependency')
      await waiter.waitFor({ id, condition, dependent: step.spec.Name, remaining })
    }
  }

  /**
   * A service holds a port until the leader has processed the update that removes it. If that takes
   * too long, the deployment continues and the daemon reports the conflict.
   */
  async #waitForPorts(step: ServiceStep, services: readonly ServiceStep[]): Promise<void> {
    if (this.#options.isDryRun) return
    const isHolding = ({ Endpoint }: ServiceJson): boolean =>
      (Endpoint.Ports ?? []).some((port) => conflictsWith(port, portsOf(step.spec)))
    const deadlineMs = this.#context.now() + PORT_TIMEOUT_MS
    for (const { current } of services) {
      if (current === undefined || current === step.current || !isHolding(current)) continue
      while (isHolding(await this.#api.service(current.ID)) && this.#context.now() < deadlineMs) {
        await sleep(PORT_POLL_INTERVAL_MS)
      }
    }
  }

  /** Resolves to the service's ID. */
  async #deployService({ name, current }: ServiceStep, plan: StackPlan): Promise<string> {
    // The spec is built again, because all secrets and configs have an ID by now.
    const { stack } = this.#loaded
    const spec = plan.serviceSpec(name, current?.Spec)
    if (spec === current?.Spec) return current.ID
    await this.#options.builds?.checkUnchanged(spec.TaskTemplate.ContainerSpec.Image)
    const [headers, query] = [this.#authHeader(spec), this.#pinQuery(spec)]
    if (current === undefined) {
      this.#context.print(`Creating service ${spec.Name}`)
      const created = await this.#api.createService(this.#pinned(spec), headers, query)
      for (const warning of created.Warnings ?? []) this.#warn(warning)
      this.#warnAboutEarlyJob(name, plan)
      return created.ID
    }
    const change = (before: ServiceSpec): ServiceSpec =>
      this.#updatedSpec(plan.serviceSpec(name, before), before)
    const response = await this.#update(current, change, {
      headers,
      query: {
        ...query,
        skipUnchangedJob: '1',
        ...(stack.dialect === 'compose' && { skipUnchanged: '1' }),
      },
    })
    const rerun = `skein service update --force ${spec.Name}`
    if (response.SkeinSkipped === true) {
      this.#context.print(`Job ${spec.Name} is unchanged. To run it again: ${rerun}`)
    } else if (response.SkeinUnchanged !== true) {
      this.#context.print(`Updating service ${spec.Name} (id: ${current.ID})`)
      this.#warnAboutEarlyJob(name, plan)
    } else await retryIfStopped(this.#context, current.ID)
    for (const warning of response.Warnings ?? []) this.#warn(warning)
    return current.ID
  }

  async #update(
    found: ServiceJson,
    change: (current: ServiceSpec) => ServiceSpec,
    { headers, query }: Pick<CallOptions, 'headers' | 'query'> = {},
  ): Promise<UpdateResponse> {
    for (let attempt = 1, current = found; ; attempt++) {
      try {
        return await this.#api.updateService(current, change(current.Spec), headers, query)
      } catch (error) {
        const isConflict = error instanceof ApiError && error.status === 409
        if (!isConflict || attempt === UPDATE_ATTEMPTS_MAX) throw error
        current = await this.#api.service(found.ID)
      }
    }
  }

  #updatedSpec(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
    return this.#pinned(withCurrentScale(this.#withPreservedFields(spec, current), current))
  }

  #pinned(spec: ServiceSpec): ServiceSpec {
    return this.#options.pin?.(spec) ?? spec
  }

  /**
   * Carries over the values that a stack file does not specify: the force-update counter and,
   * unless the image must be resolved again, its digest and platforms.
   */
  #withPreservedFields(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
    const template = { ...spec.TaskTemplate, ForceUpdate: current.TaskTemplate.ForceUpdate ?? 0 }
    const isSameImage = spec.Labels?.[IMAGE_LABEL] === current.Labels?.[IMAGE_LABEL]
    const isBuilt = this.#options.builds?.includes(template.ContainerSpec.Image) === true
    if (this.#options.resolveImage === 'always' || !isSameImage || isBuilt)
      return { ...spec, TaskTemplate: template }
    const { ContainerSpec: container, Placement: placement } = current.TaskTemplate
    // A Compose file does specify the platform.
    const platforms = this.#loaded.stack.dialect === 'compose' ? undefined : placement?.Platforms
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
    const { resolveImage, builds, sign, isDryRun, base } = this.#options
    const isBuilt = builds?.includes(spec.TaskTemplate.ContainerSpec.Image) === true
    const isAssumed = isDryRun && this.#options.isBuilt !== true
    // An image that a dry run has not built stays unpinned, and so differs from the running one.
    const isUnpinned = isBuilt ? isAssumed : resolveImage === 'never'
    const { stack } = this.#loaded
    const isEditedProject = base !== undefined && spec.Labels?.[PROJECT_LABEL] !== undefined
    return {
      ...(isAssumed && (isBuilt || sign !== undefined) && { assumeSigned: '1' }),
      ...(isUnpinned && { noResolveImage: '1' }),
      ...((stack.dialect === 'compose' || isEditedProject) && { keepVolumes: '1' }),
    }
  }

  #authHeader(spec: ServiceSpec): Readonly<Record<string, string>> {
    const { registryAuth } = this.#options
    if (registryAuth === undefined) return {}
    const { Image: image } = spec.TaskTemplate.ContainerSpec
    const header = this.#authHeaders.get(image) ?? registryAuth(image)
    this.#authHeaders.set(image, header)
    return header
  }
}

interface UpdateResponse {
  readonly Warnings: readonly string[] | null
  /** Set if the service is a job that the update would not have changed. */
  readonly SkeinSkipped?: boolean
  /** Set if an update of any other service would have changed nothing. */
  readonly SkeinUnchanged?: boolean
}

/** Keeps the current number of replicas if the stack file does not specify one. */
function withCurrentScale(spec: ServiceSpec, { Mode: current = {} }: ServiceSpec): ServiceSpec {
  const isKept = (['Replicated', 'ReplicatedJob'] as const).some(
    (mode) => current[mode] !== undefined && isDeepStrictEqual(spec.Mode?.[mode], {}),
  )
  return isKept ? { ...spec, Mode: current } : spec
}
