/**
 * Carries out the steps of a plan: first the networks, secrets and configs, then the services in
 * dependency order. It is a client of the API, and runs on the leader, in a dry run, or in the CLI
 * of a swarm that has not switched to format 5.
 */
import { createHmac } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { isJob } from '../api/problems/task-history.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { DeploymentSettings, DesiredService } from '../api/stacks/deployment-json.ts'
import { at, defined } from '../base/assert.ts'
import { identifierFrom } from '../base/identifiers.ts'
import { indentedMessage } from '../base/printable.ts'
import { ApiError, type CallOptions } from '../client/connection.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import { withFileIds } from '../store/specs/file-references.ts'
import { hasSchedule } from '../store/specs/job-schedule.ts'
import type { Labels, ServiceSpec } from '../store/specs/spec.ts'
import type { DeployedService } from '../store/tables/deployments.ts'
import { addedLabels, skeinLabels } from './added-labels.ts'
import { earlyJobWarning } from './early-jobs.ts'
import { copyVolumes } from './gate-copies.ts'
import { isGated } from './gate-order.ts'
import { jobsThatNeed } from './migrations.ts'
import { nextSpec } from './next-spec.ts'
import type { StackPlan } from './plan.ts'
import { conflictsWith, portName, portsOf, withoutPorts } from './port-conflicts.ts'
import { fetchProgress } from './progress/progress-state.ts'
import { RecordingClient } from './recording-client.ts'
import { isOutage } from './request-errors.ts'
import { DeploymentStop, resultOf } from './result.ts'
import { StepWaits, type WaitContext } from './step-waits.ts'
import type { ServiceStep, Step } from './steps.ts'
import { retryIfStopped } from './stopped-services.ts'
import { rejectionError } from './validation.ts'

/** Maximum number of attempts at an update that conflicts with a concurrent change. */
const UPDATE_ATTEMPTS_MAX = 3

/** How long to wait for the leader to free a port that moves, and how often to check. */
const PORT_TIMEOUT_MS = 30_000
const PORT_POLL_INTERVAL_MS = 50

/** The stored progress, from which another leader can continue a deployment. */
export interface Journal {
  /** A secret of the deployment. Request IDs derive from it, so a repeated step has no effect. */
  readonly salt: string
  readonly deployed: Readonly<Record<string, DeployedService>>
  /** Whether the deployment has been cancelled in a way that allows no further change. */
  readonly isCancelled: boolean
  /** `labels` are the `skein.*` labels that the deployment has set. */
  onDeployed(name: string, service: DeployedService, labels: Labels): Promise<void>
}

export interface ExecutorContext extends WaitContext {
  readonly journal?: Journal
  /** Whether an earlier deployment or leader may have run a job without copying the volumes. */
  readonly followsIncomplete?: boolean
}

interface UpdateResponse {
  readonly Warnings: readonly string[] | null
  /** Set if the service is a job that the update would not have changed. */
  readonly SkeinSkipped?: boolean
  /** Set if an update of any other service would have changed nothing. */
  readonly SkeinUnchanged?: boolean
}

export class Executor {
  readonly #context: ExecutorContext
  readonly #api: SwarmApi
  readonly #plan: StackPlan
  readonly #settings: DeploymentSettings
  readonly #services: readonly ServiceStep[]
  readonly #waits: StepWaits
  readonly #signal: AbortSignal
  /** The services that have been deployed, by their name in the swarm. */
  readonly #deployed: Map<string, DeployedService>
  /** The waits that are over. A gate is checked again for each dependent. */
  readonly #settled = new Set<string>()
  /** The names of the jobs that were found to be running. */
  readonly #running = new Set<string>()

  constructor(context: ExecutorContext, plan: StackPlan, settings: DeploymentSettings) {
    this.#context = context
    this.#api = new SwarmApi(context.client)
    this.#plan = plan
    this.#settings = settings
    this.#services = plan.steps.filter((step) => step.type === 'service')
    this.#deployed = new Map(Object.entries(context.journal?.deployed ?? {}))
    this.#signal = context.interruption()
    this.#waits = new StepWaits(context, settings, () => this.remaining)
  }

  /** The names of the services that have yet to be deployed. */
  get remaining(): string[] {
    return this.#services.map(({ spec }) => spec.Name).filter((name) => !this.#deployed.has(name))
  }

  /**
   * Resolves to the IDs of the stack's services.
   * @throws DeploymentStop, ApiError, INVALID_ARGUMENT
   */
  async run(): Promise<string[]> {
    // Secrets and configs precede the services, so an earlier leader may have finished them.
    const isResumed = this.#deployed.size > 0
    const { steps } = this.#plan
    for (const [index, step] of steps.entries()) {
      if (isResumed && (step.type === 'secrets' || step.type === 'configs')) continue
      // Wait for a service's dependencies before other services make way for it.
      const next = steps.slice(index).find(({ type }) => type !== 'release' && type !== 'prune')
      if (next?.type === 'service' && !this.#deployed.has(next.spec.Name)) await this.#prepare(next)
      if (step.type !== 'service' || !this.#deployed.has(step.spec.Name)) await this.#attempt(step)
      if (step.type === 'service') await this.#waitForUploads(step.service)
    }
    return this.#services.map(({ spec }) => this.#deployedAs(spec.Name).id)
  }

  #deployedAs(name: string): DeployedService {
    return defined(this.#deployed.get(name), 'a service that has been deployed')
  }

  #stepOf(key: string): ServiceStep {
    const step = this.#services.find(({ name }) => name === key)
    return defined(step, 'the step of a dependency')
  }

  get #isDryRun(): boolean {
    return this.#context.client instanceof RecordingClient
  }

  /** A service that is about to become a job may already be doing that job's work. */
  #isMigration(service: ServiceJson): boolean {
    const next = this.#services.find(({ replaced }) => replaced === service)?.spec
    return isJob(service) || (next !== undefined && isJob({ ...service, Spec: next }))
  }

  async #attempt(step: Step): Promise<void> {
    if (step.type === 'service') await this.#waitForPorts(step)
    if (step.type === 'prune' && this.#isMigration(step.current) && !this.#isDryRun)
      await this.#waits.forMigration(step.current)
    // With Swarm's rules, Ctrl-C only ends the waits, and no gate opens afterwards.
    const { desired } = this.#plan
    const isStrict = desired.Compose || isGated(step) || this.#context.journal?.isCancelled === true
    if (isStrict && this.#signal.aborted) {
      const reason = 'Interrupted. To make the remaining changes, deploy again.'
      throw new DeploymentStop(resultOf('interrupted', reason))
    }
    try {
      await this.#perform(step)
    } catch (error) {
      if (!(error instanceof ApiError) || isOutage(error)) throw error
      throw rejectionError(this.#plan, { step, status: error.status, message: error.message })
    }
  }

  #warn(messages: readonly string[] | null | undefined): void {
    for (const message of messages ?? []) this.#context.warn(indentedMessage(message))
  }

  async #perform(step: Step): Promise<unknown> {
    switch (step.type) {
      case 'prune':
        this.#context.print(`Removing service ${step.current.Spec.Name}`)
        return await this.#context.client.call('DELETE', `/services/${step.current.ID}`)
      case 'prune-network':
        this.#context.print(`Removing network ${step.spec.Name}, whose settings have changed`)
        return await this.#context.client.call('DELETE', `/networks/${step.id}`)
      case 'network': {
        this.#context.print(`Creating network ${step.spec.Name}`)
        const { Warning } = await this.#api.createNetwork(step.spec)
        return this.#warn(Warning ? [Warning] : [])
      }
      case 'secrets':
      case 'configs':
        return this.#plan.ids[step.type].set(step.spec.Name, await this.#deployFile(step))
      case 'release': {
        const ports = step.ports.map(portName).join(', ')
        this.#context.print(`Releasing port ${ports} from service ${step.spec.Name}`)
        // A dry run cannot read the result of an earlier release, so those ports are named again.
        const released = portsOf(step.current.Spec).filter(
          (port) => !portsOf(step.spec).includes(port),
        )
        return await update(this.#api, step.current, (current) => withoutPorts(current, released))
      }
      case 'service':
        return await this.#record(step, await this.#deployService(step))
      default:
        return step satisfies never
    }
  }

  /** Creates a secret or config, or updates its labels. Resolves to its ID. */
  async #deployFile(step: Extract<Step, { type: 'secrets' | 'configs' }>): Promise<string> {
    const { type: kind, spec, current } = step
    const { Rotate: rotate } = this.#plan.desired
    if (current === undefined) {
      this.#context.print(`Creating ${kind.slice(0, -1)} ${spec.Name}`)
      const created = await this.#api.createSecretOrConfig(kind, spec)
      this.#warn(created.Warnings)
      return created.ID
    }
    if (rotate !== undefined) {
      const { ID: id, Warnings } = await this.#api.deploySecretOrConfig(kind, current, spec, rotate)
      if (id !== current.ID) this.#context.print(`Updating ${kind.slice(0, -1)} ${spec.Name}`)
      this.#warn(Warnings)
      return id
    }
    // A secret cannot be read back, so it is always sent and the daemon compares its content.
    const { Labels, Data } = current.Spec
    if (!isDeepStrictEqual(spec, { ...spec, Labels, Data }))
      this.#warn(await this.#api.updateSecretOrConfig(kind, current, spec))
    return current.ID
  }

  /** Waits until a service may be changed. */
  async #prepare(step: ServiceStep): Promise<void> {
    const { Waits: waits } = this.#settings
    if (this.#isDryRun || this.#settled.has(`before ${step.name}`)) return
    for (const { name, condition } of waits === 'none' ? [] : step.dependencies) {
      const { id, mark, wasChanged } = this.#deployedAs(this.#stepOf(name).spec.Name)
      const isDeployed = ({ Spec }: ServiceJson): boolean => this.#markOf(Spec) === mark
      const gate = { id, condition, dependent: step.spec.Name, isDeployed }
      if (condition === 'service_started') {
        if (waits === 'all') await this.#once(`start ${id}`, () => this.#waits.forStart(gate))
        continue
      }
      const hasRun =
        (await this.#waits.atGate(gate)) || wasChanged || this.#context.followsIncomplete
      if (hasRun && condition === 'service_completed_successfully')
        await this.#once(`copy ${id}`, () => copyVolumes(this.#context, this.#plan.name))
    }
    await this.#once(`before ${step.name}`, () => this.#spareMigrations(step))
  }

  async #once(key: string, wait: () => Promise<void>): Promise<void> {
    if (!this.#settled.has(key)) await wait()
    this.#settled.add(key)
  }

  /** Lets running jobs finish, if the step would replace them or a service that they use. */
  async #spareMigrations(step: ServiceStep): Promise<void> {
    const { current, service: desired } = step
    if (current === undefined) return
    for (const job of jobsThatNeed(step, this.#services)) {
      await this.#waits.forMigration(job, async () => {
        this.#running.add(job.Spec.Name)
        const { service, done } = at((await fetchProgress(this.#api, [current.ID])).services, 0)
        // The job may be waiting for the very service that this deployment repairs.
        if (job !== current && done === 0) return false
        const rehearsal = new RecordingClient(this.#context.client)
        const change = (before: ServiceSpec): ServiceSpec => nextSpec(this.#plan, desired, before)
        await update(new SwarmApi(rehearsal), service, change, this.#requestOf(step))
        return (await rehearsal.predict()).Changed
      })
    }
  }

  /**
   * A service holds a port until the leader has processed the update that removes it. If that takes
   * too long, the deployment continues and the daemon reports the conflict.
   */
  async #waitForPorts(step: ServiceStep): Promise<void> {
    if (this.#isDryRun) return
    const isHolding = ({ Endpoint }: ServiceJson): boolean =>
      (Endpoint.Ports ?? []).some(conflictsWith(portsOf(step.spec)))
    const deadlineMs = this.#context.now() + PORT_TIMEOUT_MS
    for (const { current } of this.#services) {
      if (current === undefined || current === step.current || !isHolding(current)) continue
      while (isHolding(await this.#api.service(current.ID)) && this.#context.now() < deadlineMs)
        await sleep(PORT_POLL_INTERVAL_MS)
    }
  }

  async #waitForUploads({
    Name: name,
    Spec: spec,
    Uploads: volumes,
  }: DesiredService): Promise<void> {
    if (volumes.length === 0 || this.#isDryRun || hasSchedule(spec.Labels)) return
    await this.#waits.forUploads(await this.#api.service(this.#deployedAs(name).id), volumes)
  }

  #requestOf({ service, current }: ServiceStep): Pick<CallOptions, 'headers' | 'query'> {
    const { Name: name, Query: query, RegistryAuth: credentials } = service
    const salt = this.#context.journal?.salt
    return {
      query: {
        ...query,
        ...(current && { skipUnchangedJob: '1' }),
        ...(current && this.#plan.desired.Compose && { skipUnchanged: '1' }),
      },
      headers: {
        ...(credentials !== undefined && { 'X-Registry-Auth': credentials }),
        ...(salt !== undefined && {
          'Skein-Request-Id': identifierFrom('step', `${salt} ${name}`),
        }),
      },
    }
  }

  async #deployService(step: ServiceStep): Promise<Pick<DeployedService, 'id' | 'wasChanged'>> {
    const { service, current } = step
    const { Name: name } = service
    // The spec is built again, because all secrets and configs have an ID by now.
    const change = (before?: ServiceSpec): ServiceSpec => nextSpec(this.#plan, service, before)
    const request = this.#requestOf(step)
    if (current === undefined) {
      this.#context.print(`Creating service ${name}`)
      const created = await this.#api.createService(change(), request.headers, request.query)
      this.#warn(created.Warnings)
      this.#warnAboutEarlyJob(step)
      return { id: created.ID, wasChanged: true }
    }
    if (change(current.Spec) === current.Spec) return { id: current.ID, wasChanged: false }
    const response = await update(this.#api, current, change, request)
    const wasChanged = response.SkeinSkipped !== true && response.SkeinUnchanged !== true
    if (wasChanged) {
      this.#context.print(`Updating service ${name} (id: ${current.ID})`)
      this.#warnAboutEarlyJob(step)
    } else if (response.SkeinSkipped === true) {
      const rerun = `skein service update --force ${name}`
      const note = this.#running.has(name) ? ', and still running.' : `. To run it again: ${rerun}`
      this.#context.print(`Job ${name} is unchanged${note}`)
    } else await retryIfStopped(this.#context, current.ID)
    this.#warn(response.Warnings)
    return { id: current.ID, wasChanged }
  }

  #warnAboutEarlyJob({ name }: ServiceStep): void {
    const warning = earlyJobWarning(this.#services, { name, isDryRun: this.#isDryRun })
    if (warning !== undefined) this.#warn([warning])
  }

  async #record(
    { service: { Name: name, Spec: file } }: ServiceStep,
    outcome: Pick<DeployedService, 'id' | 'wasChanged'>,
  ): Promise<void> {
    const spec = this.#isDryRun ? file : (await this.#api.service(outcome.id)).Spec
    const deployed = { ...outcome, mark: this.#markOf(spec) }
    this.#deployed.set(name, deployed)
    await this.#context.journal?.onDeployed(name, deployed, this.#ownLabels(name, spec))
  }

  /** Returns the labels of a deployed spec that are not an operator's. */
  #ownLabels(name: string, spec: ServiceSpec): Labels {
    const { desired, ownedLabels } = this.#plan
    const step = this.#services.find(({ service }) => service.Name === name)
    const { service, current } = defined(step, 'the step of a service')
    const added = addedLabels(service.Spec, current?.Spec, ownedLabels[name])
    return skeinLabels(spec.Labels, desired.KeepsLabels ? added : {})
  }

  /** Scaling a service, retrying it or rotating its secrets does not make it another version. */
  #markOf({ TaskTemplate: { ContainerSpec } }: ServiceSpec): string {
    const version = JSON.stringify(withFileIds(ContainerSpec, () => ''))
    const hmac = createHmac('sha256', this.#context.journal?.salt ?? '')
    return hmac.update(version).digest('base64url').slice(0, 16)
  }
}

async function update(
  api: SwarmApi,
  found: ServiceJson,
  change: (current: ServiceSpec) => ServiceSpec,
  { headers, query }: Pick<CallOptions, 'headers' | 'query'> = {},
): Promise<UpdateResponse> {
  for (let attempt = 1, current = found; ; attempt++) {
    try {
      return await api.updateService(current, change(current.Spec), headers, query)
    } catch (error) {
      const isConflict = error instanceof ApiError && error.status === 409
      if (!isConflict || attempt === UPDATE_ATTEMPTS_MAX) throw error
      current = await api.service(found.ID)
    }
  }
}
