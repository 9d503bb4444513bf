/**
 * The waits between the steps of a deployment. `service_healthy` and
 * `service_completed_successfully` are gates: a failure, a timeout or Ctrl-C stops the deployment.
 * `service_started` only sets the order, so the deployment continues in those cases.
 */
import { hasTimeToStart } from '../api/problems/task-history.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { DeploymentSettings } from '../api/stacks/deployment-json.ts'
import { at } from '../base/assert.ts'
import { nameList } from '../base/wording.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import type { Dependency } from '../compose/start-order.ts'
import { uploadRequest } from '../store/specs/compose-mounts.ts'
import type { DeploymentResult, DeploymentWait } from '../store/tables/deployments.ts'
import type { UploadRequest } from '../store/tables/deployments.ts'
import type { DeployContext } from './deploy-context.ts'
import { needsPromotion, promotionLines } from './progress/canary-progress.ts'
import { fetchProgress, progressLine, type ServiceProgress } from './progress/progress-state.ts'
import { SLOW_START_HINTS } from './progress/progress-timeout.ts'
import { watchServices, type Observation } from './progress/service-watch.ts'
import { DeploymentStop, culpritOf, resultOf } from './result.ts'
import { needsForcedRetry } from './stopped-services.ts'
import { hasFailed } from '../api/problems/task-history.ts'

/** How long to wait for `service_started`. The image may have to cross a slow link first. */
const START_TIMEOUT_MS = 120_000

export interface WaitContext extends DeployContext {
  /** Called after each poll that does not end a wait. */
  onWait(wait: DeploymentWait): Promise<void>
  /** Whether to wait for a promotion, instead of stopping. Only the leader can wait for days. */
  readonly awaitsPromotion: boolean
}

export interface Gate {
  /** The ID of the service to wait for. */
  readonly id: string
  readonly condition: Dependency['condition']
  readonly dependent: string
  /** Whether the service still has the version that this deployment gave it. */
  readonly isDeployed: (service: ServiceJson) => boolean
}

type Poll = Pick<Observation, 'state' | 'isSlowStart'> & { readonly progress: ServiceProgress }

export class StepWaits {
  readonly #context: WaitContext
  readonly #settings: DeploymentSettings
  readonly #signal: AbortSignal
  /** Lists the services that have yet to be deployed. */
  readonly #remaining: () => readonly string[]

  constructor(context: WaitContext, settings: DeploymentSettings, remaining: () => string[]) {
    this.#context = context
    this.#settings = settings
    this.#signal = context.interruption()
    this.#remaining = remaining
  }

  /** @yields the service's progress until the deployment is interrupted. */
  async *#watch(
    id: string,
    condition?: Dependency['condition'],
    timeoutMs = this.#settings.TimeoutMs,
  ): AsyncGenerator<Poll> {
    const rules = { ids: [id], condition, timeoutMs, isUnattended: this.#settings.Unattended }
    for await (const seen of watchServices(this.#context, rules, this.#signal))
      yield { state: seen.state, isSlowStart: seen.isSlowStart, progress: at(seen.services, 0) }
  }

  async forStart({ id, dependent }: Gate): Promise<void> {
    if (this.#signal.aborted) return
    const limitMs = Math.min(START_TIMEOUT_MS, this.#settings.TimeoutMs || Infinity)
    const deadlineMs = this.#context.now() + limitMs
    let isAnnounced = false
    for await (const { state, progress } of this.#watch(id, 'service_started', 0)) {
      // A failure is reported at the end of the deployment.
      if (state === 'ready' || state === 'failed') return
      const { Name: name } = progress.service.Spec
      if (!isAnnounced) this.#announce(name, dependent)
      isAnnounced = true
      if (this.#context.now() >= deadlineMs) {
        return this.#context.warn(
          `${this.#notReadyText(progress, limitMs)}; continuing with ${dependent}. ` +
            `Use \`skein service ps ${name}\` to see its tasks.`,
        )
      }
      await this.#context.onWait({
        For: 'dependency',
        Service: name,
        ...yielding(false, [progress]),
      })
    }
    this.#context.print('Interrupted; no longer waiting for dependencies')
  }

  /** Resolves to whether the gate was closed at first. @throws DeploymentStop */
  async atGate(gate: Gate): Promise<boolean> {
    const { dependent } = gate
    let last: ServiceProgress | undefined
    const hints = [...SLOW_START_HINTS]
    for await (const poll of this.#watch(gate.id, gate.condition)) {
      const { state, progress } = poll
      const { Name: name } = progress.service.Spec
      const result = this.#obstacle(poll, gate)
      if (result !== undefined) throw this.#gateStop(result, progress, dependent)
      if (progress.service.SkeinSchedule !== undefined) {
        const reason = `Job ${name} runs only on its schedule or on request`
        this.#context.warn(`${reason}, so ${dependent} is deployed without waiting for it`)
        return false
      }
      if (last !== undefined) this.#warnAboutStoppedRun(progress, gate)
      if (state === 'ready') return last !== undefined
      if (last === undefined) this.#announce(name, dependent)
      this.#reportStart(progress, last)
      if (poll.isSlowStart) for (const hint of hints.splice(0)) this.#context.print(hint)
      last = progress
      await this.#context.onWait(waitOf(poll, 'dependency'))
    }
    throw this.#stop(interruption(last), [`The deployment stopped before ${dependent}.`])
  }

  /** Prints a line for each attempt at a start that may be slow. */
  #reportStart(now: ServiceProgress, before: ServiceProgress | undefined): void {
    const [id, earlierId] = [now, before].map(
      (progress) => progress?.slots.find((task) => hasTimeToStart(task, progress.tasks))?.ID,
    )
    if (id !== undefined && id !== earlierId)
      this.#context.print(progressLine(now, this.#context.now()))
  }

  /** A migration that was stopped halfway may need attention, even if its next run succeeds. */
  #warnAboutStoppedRun(now: ServiceProgress, { condition }: Gate): void {
    const { JobStatus: job } = now.service
    const wasStopped = now.tasks.some(
      ({ Status, DesiredState, JobIteration }) =>
        JobIteration?.Index === job?.JobIteration.Index &&
        DesiredState === 'shutdown' &&
        Status.ContainerStatus !== undefined &&
        !['complete', 'failed'].includes(Status.State),
    )
    if (condition !== 'service_completed_successfully' || !job || !wasStopped) return
    const { Name: name } = now.service.Spec
    this.#context.warn(`Warning: ${name} starts again, because its node was drained or lost.`)
  }

  /** Returns the reason why a gate will not open, if there is one. */
  #obstacle({ state, progress }: Poll, { isDeployed }: Gate): DeploymentResult | undefined {
    const { service, failure } = progress
    const { Name: name } = service.Spec
    const Culprits = [culpritOf(progress)]
    if (this.#signal.aborted) return interruption(progress)
    if (state === 'failed')
      return { ...resultOf('failed', `${name}: ${failure?.summary}`), Culprits }
    // An update that is being rolled back is reported once that has finished.
    if (failure === undefined && !isDeployed(service))
      return resultOf('failed', `${name} was changed to another version during this deployment.`)
    if (state === 'ready' || service.SkeinSchedule !== undefined) return undefined
    if (state === 'unpromoted') return this.#unpromoted(service)
    const { SkeinHold: hold } = service
    if (hold !== undefined) return resultOf('failed', `${name}: ${hold.Reason}; ${hold.Advice}`)
    if (state !== 'timed-out') return undefined
    return {
      Kind: 'timed-out',
      Reasons: [`Timed out. ${this.#notReadyText(progress, this.#settings.TimeoutMs)}.`],
      Culprits,
      Advice: ['It continues in the background. To wait longer, use --timeout.'],
    }
  }

  #unpromoted(service: ServiceJson): DeploymentResult | undefined {
    if (this.#context.awaitsPromotion) return undefined
    return resultOf('unpromoted', ...promotionLines(service))
  }

  /**
   * Lets the running tasks of a job end, if the next step would stop them.
   * @throws DeploymentStop
   */
  async forMigration(
    job: ServiceJson,
    wouldStop = (): Promise<boolean> => Promise.resolve(true),
  ): Promise<void> {
    if (job.SkeinSchedule !== undefined) return
    const { services } = await fetchProgress(new SwarmApi(this.#context.client), [job.ID])
    const [{ service }, taskIds] = [at(services, 0), runningTaskIds(at(services, 0))]
    if (taskIds.length === 0 || !(await wouldStop())) return
    const { Name: name } = service.Spec
    if (this.#settings.Waits === 'none')
      return this.#context.warn(`Warning: --detach may stop ${name}, which has not finished.`)
    const stop = `To stop it: skein service rm ${name}`
    this.#context.print(
      `Waiting for ${name} to finish: deploying now could stop it halfway. ${stop}`,
    )
    let last: ServiceProgress | undefined
    for await (const poll of this.#watch(service.ID, 'service_completed_successfully')) {
      last = poll.progress
      if (!runningTaskIds(last).some((id) => taskIds.includes(id))) return
      if (poll.state === 'timed-out') {
        const seconds = this.#settings.TimeoutMs / 1000
        const reason = `Timed out. An earlier run of ${name} has not finished after ${seconds} s.`
        throw this.#stop(resultOf('timed-out', reason), [`To wait longer, use --timeout. ${stop}`])
      }
      await this.#context.onWait({ For: 'migration', Service: name })
    }
    throw this.#stop(interruption(last), [])
  }

  /**
   * Passes on the requests of a service's tasks for `volumes`, until they have been answered. The
   * scheduler chooses the node, whose task waits for the files, so an interrupted upload never
   * leaves a service with an empty volume.
   * @throws DeploymentStop
   */
  async forUploads(service: ServiceJson, volumes: readonly string[]): Promise<void> {
    const { Name: name } = service.Spec
    const asked = new Set<string>()
    let sinceMs = this.#context.now()
    for await (const poll of this.#watch(service.ID, 'service_healthy', 0)) {
      if (hasStartedOrFailed(poll.progress)) return
      const Uploads = uploadRequests(poll.progress, volumes)
      for (const { Node, Volume } of Uploads) asked.add(`${Node} ${Volume}`)
      if (Uploads.length === 0 && asked.size >= volumes.length * poll.progress.desired) return
      const result = poll.state === 'unpromoted' && this.#unpromoted(poll.progress.service)
      if (result) throw this.#stop(result, ['After promoting it, its other tasks need files, too.'])
      const wait = Uploads.length > 0 && ({ For: 'upload', Service: name, Uploads } as const)
      await this.#context.onWait(wait || waitOf(poll, 'dependency'))
      if (wait || poll.progress.service.SkeinCanary?.State === 'waiting')
        sinceMs = this.#context.now()
      if (this.#context.now() - sinceMs < (this.#settings.TimeoutMs || Infinity)) continue
      const state = progressLine(poll.progress, this.#context.now())
      const reason = `timed out waiting to fill the volumes of ${state}; deploy again to continue`
      throw new DeploymentStop(resultOf('timed-out', reason))
    }
    const reason = `Interrupted. ${name} waits for its files until you deploy again.`
    throw new DeploymentStop(resultOf('interrupted', reason))
  }

  #announce(name: string, dependent: string): void {
    this.#context.print(`Waiting for service ${name}: ${dependent} depends on it`)
  }

  #notReadyText(progress: ServiceProgress, waitedMs: number): string {
    const reason = progressLine(progress, this.#context.now())
    return `Service ${progress.service.Spec.Name} is not ready after ${waitedMs / 1000} s (${reason})`
  }

  #gateStop(result: DeploymentResult, progress: ServiceProgress, dependent: string): Error {
    const { Name: name } = progress.service.Spec
    const retry = `To retry ${name} unchanged, first run: skein service update --force ${name}`
    const position = `The deployment stopped before ${dependent}, which depends on ${name}.`
    return this.#stop(result, [position], needsForcedRetry(progress) ? [retry] : [])
  }

  #stop(result: DeploymentResult, before: readonly string[], after: readonly string[] = []): Error {
    const names = nameList(this.#remaining(), 10)
    const rest = `Not deployed: ${names}. To continue, deploy the stack again.`
    return new DeploymentStop({ ...result, Advice: [...result.Advice, ...before, rest, ...after] })
  }
}

function runningTaskIds({ slots }: ServiceProgress): string[] {
  return slots.flatMap(({ ID, Status }) =>
    ['starting', 'running'].includes(Status.State) ? ID : [],
  )
}

/** Describes a wait for one service, which is `usual` unless its canaries need an operator. */
function waitOf(
  { state, isSlowStart, progress }: Poll,
  usual: DeploymentWait['For'],
): DeploymentWait {
  const operator = needsPromotion(progress.service) ? 'promotion' : 'canaries'
  const For = state === 'unpromoted' ? operator : usual
  return { For, Service: progress.service.Spec.Name, ...yielding(isSlowStart, [progress]) }
}

/** Describes the wait for all the services of a stack. */
export function convergenceWait({ state, isSlowStart, services }: Observation): DeploymentWait {
  const canaries = services.filter(({ service }) => service.SkeinCanary !== undefined)
  const progress = canaries.find(({ service }) => needsPromotion(service)) ?? canaries[0]
  if (state !== 'unpromoted' || progress === undefined)
    return { For: 'services', ...yielding(isSlowStart, services) }
  return waitOf({ state, isSlowStart, progress }, 'services')
}

/** A deployment whose tasks fail or have no node gives way, because the next may be the remedy. */
function yielding(isSlowStart: boolean, services: readonly ServiceProgress[]): { Yields?: true } {
  return isSlowStart || services.some(isStuck) ? { Yields: true } : {}
}

function isStuck({ isConverged, tasks, slots }: ServiceProgress): boolean {
  const lacksNode = slots.some(({ Status }) => Status.State === 'pending' && Status.Err)
  return !isConverged && (lacksNode || tasks.some(hasFailed))
}

function interruption(progress: ServiceProgress | undefined): DeploymentResult {
  const name = progress?.service.Spec.Name ?? 'the service'
  return resultOf('interrupted', `Interrupted; ${name} continues in the background.`)
}

function hasStartedOrFailed({ slots, desired, failure }: ServiceProgress): boolean {
  const started = slots.filter(({ Status }) => Status.ContainerStatus !== undefined)
  return started.length >= desired || failure !== undefined
}

function uploadRequests({ slots }: ServiceProgress, volumes: readonly string[]): UploadRequest[] {
  return slots.flatMap(({ NodeID: Node = '', Status: status }) =>
    volumes.flatMap((Volume) => (status.Err === uploadRequest(Volume) ? { Node, Volume } : [])),
  )
}
