/**
 * `POST /skein/validate` reports which of a series of requests the daemon would reject. A rejected
 * step does not end the run. A missing image is not an error, so images are resolved only if
 * admission rules need their digests. On request, missing images are listed separately.
 */
import { setImmediate } from 'node:timers/promises'
import { isSwarmError } from '../../base/errors.ts'
import { assertPortsFree } from '../../control/allocator/published-ports.ts'
import { assertValidMounts } from '../../control/commands/mounts.ts'
import { ForkedStore, imageOf } from '../../control/prediction/forked-store.ts'
import { admissionRules } from '../../policy/admission/admitted-file.ts'
import { isRefused } from '../../policy/admission/outcome.ts'
import { imageHolders } from '../../store/image-holders.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { imageKey } from '../../store/tables/image-copies.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../access/manager.ts'
import { json } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { toHttpError } from '../../http/status.ts'
import type { ApiComponents } from '../components.ts'
import { imageName } from '../services/image-lookup.ts'
import { ScratchSwarm } from './scratch-swarm.ts'
import { StepRunner, loadStepRoutes, readSteps, type DryRunProblem, type Step } from './steps.ts'
import type { StepRoutes } from './steps.ts'
import type { ReplyTo } from '../../http/router.ts'

/** @throws NOT_MANAGER, INVALID_ARGUMENT */
export async function validate(
  components: ApiComponents,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/validate'>> {
  const steps = await readSteps(request)
  const routes = await loadStepRoutes(components)
  const store = await ForkedStore.of(imageOf(requireManager(components).store), components.clock)
  const validator = new Validator(components, store, routes, request)
  const Problems: DryRunProblem[] = []
  for (const [index, step] of steps.entries()) {
    // No step waits for I/O, so a large stack would otherwise hold up Raft's heartbeats.
    await setImmediate()
    request.signal.throwIfAborted()
    Problems.push(...(await validator.problemsOf(step, index)))
  }
  const MissingImages = await missingImages(components, validator.imageUsers, request.signal)
  return json({ Problems, ...(MissingImages.length > 0 && { MissingImages }) })
}

/** Checks all images concurrently, because each check may wait for a timeout. */
async function missingImages(
  components: ApiComponents,
  users: ReadonlyMap<number, Service>,
  signal: AbortSignal,
): Promise<DryRunProblem[]> {
  if (users.size === 0) return []
  const { store } = requireManager(components)
  const holders = imageHolders(store)
  /** A service keeps an image that it has run, even while the nodes that have it are down. */
  const hasRun = ({ id, spec }: Service): boolean => {
    const current = store.get('services', id)?.spec.TaskTemplate.ContainerSpec.Image ?? ''
    const statuses = [...(holders.get(imageKey(current))?.values() ?? [])]
    const isSame = imageName(current) === imageName(spec.TaskTemplate.ContainerSpec.Image)
    return isSame && statuses.includes('present')
  }
  const checks = new Map<string, Promise<string | undefined>>()
  const check = ({ ContainerSpec: { Image }, ImageLookup }: TaskSpec) => {
    const lookup = ImageLookup ?? 'legacy'
    const result = checks.get(Image) ?? components.images.whyUnobtainable(Image, { signal, lookup })
    checks.set(Image, result)
    return result
  }
  const problems = [...users].map(async ([Step, service]) => {
    const isNeeded = service.spec.Mode?.Replicated?.Replicas !== 0 && !hasRun(service)
    const Message = isNeeded ? await check(service.spec.TaskTemplate) : undefined
    return Message === undefined ? [] : [{ Step, Status: 404, Message }]
  })
  return (await Promise.all(problems)).flat()
}

class Validator {
  /** The services of the accepted steps that have `NeedsImage`, by the step's position. */
  readonly imageUsers = new Map<number, Service>()
  readonly #real: StoreView
  readonly #swarm: ScratchSwarm
  readonly #runner: StepRunner
  #isAudited = false

  constructor(
    components: ApiComponents,
    store: ForkedStore,
    routes: StepRoutes,
    request: ApiRequest,
  ) {
    this.#real = requireManager(components).store
    this.#swarm = new ScratchSwarm(components, store, {
      // A request that gets only warnings is sent afterwards, and records them then.
      record: (refusal) => {
        if (this.#isAudited && isRefused(refusal.violations)) components.refusals?.record(refusal)
      },
    })
    this.#runner = new StepRunner(this.#swarm, routes, request)
  }

  async problemsOf(step: Step, index: number): Promise<DryRunProblem[]> {
    this.#isAudited = step.IsAudited === true
    const errors = new Map<string, number>()
    const attempt = async (action: () => unknown): Promise<void> => {
      try {
        await action()
      } catch (error) {
        if (!isSwarmError(error)) throw error
        const { status, message } = toHttpError(error)
        errors.set(this.#withoutScratchIds(message), status)
      }
    }
    await attempt(async () => {
      const service = this.#runner.serviceOf(step)
      await attempt(() => this.#perform(step, index))
      if (errors.size === 0 || service === undefined) return
      // A handler stops at its first error, so look for the service's other common problems.
      const { store } = this.#swarm
      const current = store.get('services', service.id ?? '')
      await attempt(() => assertValidMounts(store, service.spec, current?.spec))
      await attempt(() => assertPortsFree(store, service.spec, current?.id))
    })
    return [...errors].map(([Message, Status]) => ({ Step: index, Status, Message }))
  }

  async #perform(step: Step, index: number): Promise<void> {
    const needsDigests = admissionRules(this.#real) !== undefined
    const Query = { ...step.Query, ...(!needsDigests && { noResolveImage: '1' }) }
    const { id } = await this.#runner.run({ ...step, Query }, index)
    if (step.Path.startsWith('/networks/')) this.#swarm.reconcile()
    if (step.Path.startsWith('/services/')) this.#swarm.reconcile(id)
    const service = step.NeedsImage === true && this.#swarm.store.get('services', id ?? '')
    if (service) this.imageUsers.set(index, service)
  }

  /** Removes the IDs of services that exist only in this run, which would mislead the user. */
  #withoutScratchIds(message: string): string {
    return message.replaceAll(/ \((\w+)\)/g, (text, id: string) => {
      const isScratch = this.#swarm.store.get('services', id) && !this.#real.get('services', id)
      return isScratch ? '' : text
    })
  }
}
