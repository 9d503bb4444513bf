/**
 * The client's part of a deployment. It validates the stack and builds its images before anything
 * is changed, so a rejected setting or a failed build leaves the running stack untouched. It then
 * hands the stack to the leader, or runs the steps itself if the swarm cannot record deployments.
 */
import type { DeploymentSettings, StackHistoryJson } from '../api/stacks/deployment-json.ts'
import { isSwarmError } from '../base/errors.ts'
import { indentedMessage } from '../base/printable.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { nameList } from '../base/wording.ts'
import { nextForceUpdate } from '../client/service-changes.ts'
import { SwarmApi, filterQuery } from '../client/swarm-api.ts'
import type { LoadedStack } from '../compose/load.ts'
import { isJob } from '../control/model/service-mode.ts'
import { CONTAINER_NAME_LABEL, PROJECT_LABEL } from '../store/specs/spec.ts'
import type { ServiceSpec, TaskSpec } from '../store/specs/spec.ts'
import { addedLabels } from './added-labels.ts'
import type { DeployContext, ImageBuilds } from './deploy-context.ts'
import { StackDescription, type Delivery, type StackOptions } from './desired-stack.ts'
import { Executor } from './executor.ts'
import { isGated } from './gate-order.ts'
import { planBindMounts, type MountPlan } from './mounts/bind-mounts.ts'
import { LocalEdits, type EditOptions } from './mounts/local-edits.ts'
import { uploader, type Upload } from './mounts/uploads.ts'
import { stackFilters } from './objects.ts'
import { StackPlan } from './plan.ts'
import { DeploymentStop, explainedStop } from './result.ts'
import { RecordedDeployment, fetchHistory } from './recorded-deployment.ts'
import { assertSupportsCompose, validatePlan, type ServiceRequest } from './validation.ts'
import { failingSince } from './replacements.ts'
import { planGroups } from './groups/plan-groups.ts'

/** Maximum number of plans to validate while another deployment keeps changing the stack. */
const PLAN_ATTEMPTS_MAX = 10

export interface DeployOptions extends StackOptions {
  /**
   * When to resolve an image tag again. With `changed`, it is resolved only if the stack files name
   * a different image.
   */
  readonly resolveImage: 'always' | 'changed' | 'never'
  /** Whether to refuse a stack with an image that no node has or can pull. */
  readonly needsImages?: boolean
  /** Returns the header with the registry credentials for an image. By default, none are sent. */
  readonly registryAuth?: ((image: string) => Readonly<Record<string, string>>) | undefined
  readonly settings: DeploymentSettings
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
  /** If set, the deployment looks for local edits to its data folders. */
  readonly edits?: EditOptions | undefined
  /** The ID for the deployment's record. By default, it is random. */
  readonly id?: string | undefined
}

/** A deployment that the leader has accepted, or the services of one whose steps have been run. */
export type Submission = RecordedDeployment | { readonly serviceIds: readonly string[] }

interface Planned {
  readonly plan: StackPlan
  readonly history: StackHistoryJson
}

export class Deployment {
  readonly #context: DeployContext
  readonly #api: SwarmApi
  readonly #loaded: LoadedStack
  readonly #options: DeployOptions
  /** Registry credentials by image. */
  readonly #credentials = new Map<string, string | undefined>()
  readonly #edits: LocalEdits | undefined

  constructor(context: DeployContext, loaded: LoadedStack, options: DeployOptions) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
    this.#loaded = loaded
    this.#options = options
    this.#edits = options.edits && new LocalEdits(context, loaded.access, options.edits)
  }

  /** @throws DeploymentStop, ApiError, INVALID_ARGUMENT */
  async start(): Promise<Submission> {
    const { name, isDryRun, settings, id } = this.#options
    const { plan, history, upload } = await this.#prepare()
    if (isDryRun || !history.Recorded) return { serviceIds: await this.#runSteps(plan, upload) }
    const request = { ...settings, Stack: plan.desired }
    return await RecordedDeployment.submit(this.#context, { name, id, request, upload })
  }

  /** Runs the steps as a dry run, for which the client must be a `RecordingClient`. */
  async rehearse(): Promise<StackPlan> {
    const dryRun = new Deployment(this.#context, this.#loaded, { ...this.#options, isDryRun: true })
    const { plan, upload } = await dryRun.#prepare()
    await dryRun.#runSteps(plan, upload)
    return plan
  }

  async #prepare(): Promise<Planned & { readonly upload: Upload }> {
    const { name, isDryRun, builds, sign, beforeChanges } = this.#options
    if (this.#loaded.stack.dialect === 'compose') await assertSupportsCompose(this.#api)
    const binds = await planBindMounts(this.#api, this.#loaded, name)
    const mounts = await planGroups(this.#api, binds, { name, written: this.#loaded })
    const unsent = (await this.#edits?.find(mounts.dataFolders)) ?? []
    let { plan, history } = await this.#validatedPlan(mounts, { isBuilt: false })
    if (isDryRun && this.#options.isBuilt !== true) builds?.skip()
    if (!isDryRun && (builds !== undefined || sign !== undefined)) {
      await builds?.run()
      await sign?.()
      // The swarm may have changed during a long build.
      ;({ plan, history } = await this.#validatedPlan(mounts, { isBuilt: true }))
    }
    for (const warning of [...mounts.notices, ...unsent, ...plan.warnings]) this.#warn(warning)
    await beforeChanges?.(plan)
    await this.#edits?.send({ isDryRun })
    this.#warnAboutSkippedGates(plan)
    return { plan, history, upload: uploader(this.#context, mounts.uploads) }
  }

  /** Returns the plan with the problems that a client can find by itself. */
  async plan({ loaded, uploads }: Pick<MountPlan, 'loaded' | 'uploads'>): Promise<Planned> {
    const { name } = this.#options
    const [services, history] = await Promise.all([
      this.#api.services(filterQuery(stackFilters(name))),
      fetchHistory(this.#context.client, name),
    ])
    const { OwnedLabels: ownedLabels } = history
    const deployed = new Map(services.map(({ Spec }) => [Spec.Name, Spec]))
    const deliveryOf = (file: ServiceSpec): Delivery => {
      const current = deployed.get(file.Name)
      const spec = history.Recorded ? file : withoutNewJobName(file, current)
      return this.#deliveryOf(this.#withRestart(spec, current?.TaskTemplate), uploads)
    }
    const { desired, problems, unreadable } = new StackDescription(loaded, this.#options, {
      deliveryOf,
      addedLabels: (spec) => addedLabels(spec, deployed.get(spec.Name), ownedLabels[spec.Name]),
    })
    const { errorAt } = loaded
    const plan = await StackPlan.create(this.#api, {
      name,
      desired,
      services,
      ownedLabels,
      failingSince: failingSince(history.Deployments),
      errorAt,
    })
    plan.problems.unshift(...problems)
    for (const file of unreadable) plan.unusable[file.kind].add(file.name)
    return { plan, history }
  }

  async #validatedPlan(
    mounts: MountPlan,
    { isBuilt }: { readonly isBuilt: boolean },
  ): Promise<Planned> {
    const { builds, sign, needsImages } = this.#options
    const requestOf: ServiceRequest = ({ service }) => {
      const isToBuild = builds?.includes(service.Spec.TaskTemplate.ContainerSpec.Image) === true
      return {
        NeedsImage: needsImages === true && !isBuilt && !isToBuild,
        awaitsBuild: !isBuilt && (sign !== undefined || isToBuild),
      }
    }
    for (let attempt = 1, planned = await this.plan(mounts); ; attempt++) {
      try {
        await validatePlan(this.#context.client, planned.plan, requestOf)
        return planned
      } catch (error) {
        if (!isSwarmError(error, 'INVALID_ARGUMENT') || attempt === PLAN_ATTEMPTS_MAX) throw error
        // Another deployment may have created or rotated an object since the plan was made.
        const outdated = targetsOf(planned.plan)
        planned = await this.plan(mounts)
        if (targetsOf(planned.plan) === outdated) throw error
      }
    }
  }

  async #runSteps(plan: StackPlan, upload: Upload): Promise<string[]> {
    const context = { ...this.#context, awaitsPromotion: false, onWait: upload }
    try {
      return await new Executor(context, plan, this.#options.settings).run()
    } catch (error) {
      throw error instanceof DeploymentStop ? await explainedStop(this.#api, error.result) : error
    }
  }

  #warn(message: string): void {
    this.#context.warn(indentedMessage(message))
  }

  #warnAboutSkippedGates({ steps }: StackPlan): void {
    const { settings, isDryRun } = this.#options
    const names = steps.flatMap((step) =>
      step.type === 'service' && isGated(step) ? step.spec.Name : [],
    )
    if (settings.Waits !== 'none' || isDryRun || names.length === 0) return
    this.#warn(
      `Warning: --detach skips the depends_on conditions of ${nameList(names, 10)}, so the ` +
        'deployment continues even if a dependency is not ready or fails. To wait, omit --detach.',
    )
  }

  /** A service has to restart to read the edits to its volumes. */
  #withRestart(spec: ServiceSpec, current: TaskSpec | undefined): ServiceSpec {
    const { Mounts: mounts = [] } = spec.TaskTemplate.ContainerSpec
    if (!current || isJob(spec) || !mounts.some(({ Source }) => this.#edits?.changes(Source)))
      return spec
    const ForceUpdate = nextForceUpdate(current.ForceUpdate ?? 0)
    return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate } }
  }

  #deliveryOf(spec: ServiceSpec, uploads: MountPlan['uploads']): Delivery {
    const { resolveImage, builds, pin, registryAuth } = this.#options
    const { Image: image, Mounts: mounts = [] } = spec.TaskTemplate.ContainerSpec
    if (!this.#credentials.has(image))
      this.#credentials.set(image, registryAuth?.(image)['X-Registry-Auth'])
    return {
      Spec: pin?.(spec) ?? spec,
      Query: this.#queryOf(spec),
      KeepsImage: resolveImage !== 'always' && builds?.includes(image) !== true && !pin,
      Uploads: [...uploads.keys()].filter((name) => mounts.some(({ Source }) => Source === name)),
      ...withoutUndefined({ RegistryAuth: this.#credentials.get(image) }),
    }
  }

  /** The daemon pins every new image to its digest unless the request says otherwise. */
  #queryOf(spec: ServiceSpec): Readonly<Record<string, string>> {
    const { resolveImage, builds, sign, isDryRun, base } = this.#options
    const { Image: image } = spec.TaskTemplate.ContainerSpec
    const isBuilt = builds?.includes(image) === true
    const isAssumed = isDryRun && this.#options.isBuilt !== true
    // An image that a dry run has not built stays unpinned, and so differs from the running one.
    const isUnpinned = isBuilt ? isAssumed : resolveImage === 'never'
    const isEditedProject = base !== undefined && spec.Labels?.[PROJECT_LABEL] !== undefined
    return {
      ...(isAssumed && (isBuilt || sign !== undefined) && { assumeSigned: '1' }),
      ...(isUnpinned && { noResolveImage: '1' }),
      ...((this.#loaded.stack.dialect === 'compose' || isEditedProject) && { keepVolumes: '1' }),
      // Another build may take the name while this deployment waits.
      ...withoutUndefined({ imageDigest: builds?.digestOf(image) }),
    }
  }
}

/** Summarises the existing objects that a plan changes, and the ones that it creates. */
function targetsOf({ steps }: StackPlan): string {
  return steps.map((step) => ('current' in step ? step.current?.ID : step.spec.Name)).join()
}

/** A manager with 0.4.0 would run a finished job again if it got the label for its name. */
function withoutNewJobName(spec: ServiceSpec, current: ServiceSpec | undefined): ServiceSpec {
  if (!current || !isJob(spec) || current.Labels?.[CONTAINER_NAME_LABEL] !== undefined) return spec
  const { [CONTAINER_NAME_LABEL]: _name, ...Labels } = spec.Labels ?? {}
  return { ...spec, Labels }
}
