/**
 * Compares a desired stack with the swarm, and lists the steps that deploy it and the problems that
 * a client can find by itself. It changes nothing. `validation.ts` adds the daemon's objections.
 */
import { shellWord } from '../base/wording.ts'
import type { NetworkJson } from '../api/networks/network-json.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { DesiredService, DesiredStack } from '../api/stacks/deployment-json.ts'
import type { VolumeListJson } from '../api/volumes/location-json.ts'
import { ignoreStatus } from '../client/connection-errors.ts'
import { filterQuery, type SwarmApi } from '../client/swarm-api.ts'
import { PathError, type Path } from '../compose/errors.ts'
import type { SecretOrConfigBody } from '../compose/specs/object-specs.ts'
import { FILES_LABEL, REQUIRED_LABEL, isRequiredVolume } from '../store/specs/compose-mounts.ts'
import { dataPolicy } from '../store/specs/data-policy.ts'
import { PROJECT_LABEL, type NetworkSpec, type ServiceSpec } from '../store/specs/spec.ts'
import { wantsStandby } from '../store/specs/standby.ts'
import { addedLabelWarning, addedLabels } from './added-labels.ts'
import { portTakersLast, removalIndex } from './gate-order.ts'
import { grantNotices } from './grant-notices.ts'
import { replacedVolumes, rivalWriters } from './mounts/data-conflicts.ts'
import { differences, networkChanges } from './network-changes.ts'
import { nextSpec, type SpecSources } from './next-spec.ts'
import { SECRET_AND_CONFIG_KINDS, leftoverWarning, stackFilters } from './objects.ts'
import { conflictsWith, portsOf, withoutPorts } from './port-conflicts.ts'
import type { FileKind, ServiceStep, Step } from './steps.ts'
import { needsNewMode, withReplacements } from './replacements.ts'

export interface PlanSources extends Omit<SpecSources, 'ids'> {
  /** The stack's name. */
  readonly name: string
  /** The stack's current services. */
  readonly services: readonly ServiceJson[]
  /** See `failingSince`. */
  readonly failingSince: string | undefined
  /** Builds an error that names the file and line of the value at `path`. */
  readonly errorAt: (path: Path, message: string) => Error
}

export class StackPlan implements SpecSources {
  readonly steps: Step[] = []
  /** Errors with file and line. The stack must not be deployed if there are any. */
  readonly problems: Error[] = []
  readonly warnings = new Set<string>()
  /** The services that are no longer in the files. */
  readonly leftovers: readonly ServiceJson[]
  readonly ids = { secrets: new Map<string, string>(), configs: new Map<string, string>() }
  /** The names of the objects that services cannot use because of one of the problems. */
  readonly unusable = {
    networks: new Set<string>(),
    secrets: new Set<string>(),
    configs: new Set<string>(),
  }
  readonly name: string
  readonly desired: DesiredStack
  readonly ownedLabels: PlanSources['ownedLabels']
  readonly errorAt: PlanSources['errorAt']
  readonly #api: SwarmApi
  readonly #sources: PlanSources
  /** The IDs of the services that must be removed before their network is. */
  readonly #detached = new Set<string>()

  private constructor(api: SwarmApi, sources: PlanSources) {
    this.#api = api
    this.#sources = sources
    this.name = sources.name
    this.desired = sources.desired
    this.ownedLabels = sources.ownedLabels
    this.errorAt = sources.errorAt
    const { Stages: stages, Spared: spared, EditedFrom: known } = sources.desired
    const declared = new Set([...stages.flat().map(({ Name }) => Name), ...spared])
    // An edit can only remove a service that was in the file before.
    this.leftovers = sources.services.filter(
      ({ Spec: { Name } }) => !declared.has(Name) && known?.includes(Name) !== false,
    )
  }

  /** @throws ApiError */
  static async create(api: SwarmApi, sources: PlanSources): Promise<StackPlan> {
    const { Prune: prunes, EditedFrom: editedFrom, Compose: isCompose } = sources.desired
    const plan = new StackPlan(api, sources)
    await plan.#planNetworks()
    for (const kind of SECRET_AND_CONFIG_KINDS) await plan.#planFiles(kind)
    plan.#planServices(sources.services)
    const staying = prunes ? [] : plan.leftovers
    if (editedFrom !== undefined) plan.#restrictToEdits(staying)
    if (prunes) plan.#planRemovals(plan.leftovers)
    if (isCompose) await plan.#checkProject(staying)
    plan.#planReplacements()
    return plan
  }

  /** A file cannot say that a service has no networks, so it may imply one that is not needed. */
  #restrictToEdits(leftovers: readonly ServiceJson[]): void {
    if (leftovers.length > 0) this.warnings.add(leftoverWarning(leftovers))
    const used = this.steps
      .flatMap((step) => (step.type === 'service' ? (step.spec.TaskTemplate.Networks ?? []) : []))
      .map(({ Target }) => Target)
    const needed = this.steps.filter(
      (step) => step.type !== 'network' || used.includes(step.spec.Name),
    )
    this.steps.splice(0, Infinity, ...needed)
  }

  #report(path: Path, message: string): void {
    this.problems.push(this.errorAt(path, message))
  }

  async #checkProject(leftovers: readonly ServiceJson[]): Promise<void> {
    if (leftovers.length > 0) this.warnings.add(leftoverWarning(leftovers))
    let listing: Promise<VolumeListJson> | undefined
    const listVolumes = (): Promise<VolumeListJson> =>
      (listing ??= this.#api.client.request('GET /skein/volumes', { query: { size: '1' } }))
    for (const { spec, current, path } of this.steps.filter((step) => step.type === 'service')) {
      const problems = current
        ? await replacedVolumes(listVolumes, spec, current.Spec)
        : rivalWriters(spec, leftovers)
      for (const problem of problems) this.#report([...path, 'volumes'], problem)
    }
  }

  /** Whether the object was created after the last successful deployment of a Compose project. */
  #isFromFailure(createdAt: string): boolean {
    const { failingSince: since = '' } = this.#sources
    return this.desired.Compose && Date.parse(createdAt) >= Date.parse(since)
  }

  /** The labels that an operator has added would be lost. */
  #canReplace({ CreatedAt, Spec: current }: ServiceJson): boolean {
    const { Name: name } = current
    const file = this.desired.Stages.flat().find(({ Name }) => Name === name)?.Spec
    const isPruned = this.desired.Prune && this.leftovers.some(({ Spec }) => Spec.Name === name)
    if (file === undefined) return isPruned
    const added = addedLabels(file, current, this.ownedLabels[name])
    return this.#isFromFailure(CreatedAt) && Object.keys(added).length === 0
  }

  #planReplacements(): void {
    const late = this.steps
      .filter((step) => step.type === 'service')
      .flatMap(({ spec, current }) =>
        current && needsNewMode(spec, current.Spec) && this.#canReplace(current) ? current.ID : [],
      )
    const ids = { early: this.#detached, late: new Set(late) }
    this.steps.splice(0, Infinity, ...withReplacements(this.steps, ids))
  }

  #planRemovals(leftovers: readonly ServiceJson[]): void {
    for (const current of leftovers) {
      this.steps.splice(removalIndex(this.steps, current), 0, { type: 'prune', path: [], current })
    }
  }

  async #planNetworks(): Promise<void> {
    const existing = await this.#api.networks(filterQuery(stackFilters(this.name)))
    for (const { Key: key, Name: name, Spec: spec } of this.desired.Networks) {
      const path = ['networks', key]
      if (spec !== undefined) {
        const current = existing.find(({ Name }) => Name === name)
        if (current === undefined) this.steps.push({ type: 'network', path, spec })
        else this.#compareNetwork(spec, current, path)
      } else if ((await this.#api.network(name).catch(ignoreStatus(404))) === undefined) {
        this.unusable.networks.add(name)
        const advice = `create it first: skein network create ${shellWord(name)}`
        this.#report(path, `network "${name}" not found in the swarm; ${advice}`)
      }
    }
  }

  #compareNetwork(spec: NetworkSpec, current: NetworkJson, path: Path): void {
    const changes = networkChanges(spec, current)
    const users = this.#sources.services.filter(({ Spec }) =>
      Spec.TaskTemplate.Networks?.some(({ Target }) => Target === current.Id),
    )
    const canReplace =
      this.#isFromFailure(current.Created) && users.every((user) => this.#canReplace(user))
    if (changes.length > 0 && canReplace) {
      for (const { ID } of users) this.#detached.add(ID)
      this.steps.push({ type: 'prune-network', path, spec, id: current.Id })
      this.steps.push({ type: 'network', path, spec })
      return
    }
    if (changes.length > 0) {
      this.#report(
        path,
        `network ${spec.Name} already exists, and these settings cannot be changed: ` +
          `${changes.join(', ')}. Restore them, move the services to a new network with ` +
          `"name: ${spec.Name}-2", or remove the stack first`,
      )
    }
    const labels = differences(spec.Labels ?? {}, current.Labels ?? {})
    if (labels.length === 0) return
    this.warnings.add(
      `Network ${spec.Name} already exists, so these labels are not changed: ${labels.join(', ')}`,
    )
  }

  async #planFiles(kind: FileKind): Promise<void> {
    const files = this.desired.Files.filter(({ Kind }) => Kind === kind)
    if (files.length === 0) return
    const names = files.map(({ Name }) => Name)
    const existing = await this.#api.secretsOrConfigs(kind, filterQuery({ names }))
    for (const { Key: key, Name: name, Spec: spec } of files) {
      const path = [kind, key]
      const current = existing.find(({ Spec }) => Spec.Name === name)
      if (current !== undefined) this.ids[kind].set(name, current.ID)
      if (spec === undefined) {
        if (current === undefined) this.#reportMissing(kind, path, name)
      } else if (current !== undefined && templateOf(current.Spec) !== templateOf(spec)) {
        const advice = `use another name, such as "name: ${name}-2"`
        this.#report(
          path,
          `${name} already exists, and template_driver cannot be changed; ${advice}`,
        )
      } else this.steps.push({ type: kind, path, spec, current })
    }
  }

  #reportMissing(kind: FileKind, path: Path, name: string): void {
    const noun = kind.slice(0, -1)
    const advice = `create it first: skein ${noun} create ${shellWord(name)} FILE`
    this.unusable[kind].add(name)
    this.#report(path, `${noun} "${name}" not found in the swarm; ${advice}`)
  }

  #planServices(existing: readonly ServiceJson[]): void {
    const stages = this.desired.Stages.map((stage) =>
      stage.flatMap((service) => this.#serviceStep(service, existing) ?? []),
    )
    const steps = portTakersLast(stages.flatMap(ownersFirst), existing)
    for (const [index, step] of steps.entries()) {
      for (const holder of steps.slice(index + 1)) this.#planRelease(holder, step)
      this.steps.push(step)
      this.#compareDialects(step)
      this.#compareLabels(step)
      this.#compareVolumeLabels(step)
      for (const text of grantNotices(step.spec, step.current?.Spec)) this.warnings.add(text)
    }
  }

  #serviceStep(service: DesiredService, existing: readonly ServiceJson[]): ServiceStep | undefined {
    const { Key: name, Dependencies: dependencies } = service
    const current = existing.find(({ Spec }) => Spec.Name === service.Name)
    const path = ['services', name]
    try {
      const spec = nextSpec(this, service, current?.Spec)
      return { type: 'service', path, name, dependencies, service, spec, current }
    } catch (error) {
      if (!(error instanceof PathError)) throw error
      this.#report(error.path, error.message)
      return undefined
    }
  }

  #compareLabels({ service: { Name: name, Spec: file }, current }: ServiceStep): void {
    if (this.desired.EditedFrom !== undefined) return
    const owned = this.ownedLabels[name]
    const warning = addedLabelWarning(name, addedLabels(file, current?.Spec, owned), {
      areKept: this.desired.KeepsLabels,
      isRecorded: owned !== undefined,
    })
    if (warning !== undefined) this.warnings.add(warning)
  }

  /** Adds a step if `holder`, which is deployed later, is giving up ports that `receiver` needs. */
  #planRelease({ current, spec: next, path }: ServiceStep, receiver: ServiceStep): void {
    if (current === undefined) return
    const [isHeld, isKept] = [conflictsWith(portsOf(current.Spec)), conflictsWith(portsOf(next))]
    const ports = portsOf(receiver.spec).filter((port) => isHeld(port) && !isKept(port))
    if (ports.length === 0) return
    const earlier = this.steps.findLast(
      (step) => step.type === 'release' && step.current === current,
    )
    const spec = withoutPorts(earlier?.type === 'release' ? earlier.spec : current.Spec, ports)
    this.steps.push({ type: 'release', path, ports, spec, current })
  }

  #compareDialects({ spec, current, path }: ServiceStep): void {
    if (current?.Spec.Labels?.[PROJECT_LABEL] !== this.name) return
    if (spec.Labels?.[PROJECT_LABEL] !== undefined) return
    this.#report(
      path,
      'this service was deployed with Compose rules, and could lose its volumes and settings; use ' +
        `skein deploy, or first run: skein service update --label-rm ${PROJECT_LABEL} ${spec.Name}`,
    )
  }

  #compareVolumeLabels({ spec, current }: ServiceStep): void {
    const before = current?.Spec.TaskTemplate.ContainerSpec.Mounts ?? []
    for (const { Source, VolumeOptions } of spec.TaskTemplate.ContainerSpec.Mounts ?? []) {
      const old = before.find((mount) => mount.Source === Source)?.VolumeOptions?.Labels
      if (Source === undefined || old === undefined || VolumeOptions?.Labels === undefined) continue
      // These labels describe the mount, and are not the user's.
      if (FILES_LABEL in VolumeOptions.Labels || REQUIRED_LABEL in VolumeOptions.Labels) continue
      const labels = differences(VolumeOptions.Labels, old)
      if (labels.length === 0) continue
      this.warnings.add(
        `On nodes where volume ${Source} already exists, these labels are not changed: ` +
          labels.join(', '),
      )
    }
  }
}

function templateOf({ Templating }: Pick<SecretOrConfigBody, 'Templating'>): string {
  return Templating?.Name ?? ''
}

/**
 * Orders the services of one stage so that a shared volume is created where it has to be.
 *
 * Of the services that share a volume, those that are tied to a node come first, then labelled
 * ones. A standby forbids sharing, so it is removed before the other changes, and added after
 * them.
 */
function ownersFirst<T extends ServiceStep>(steps: readonly T[]): T[] {
  const rank = ({ spec, current }: T): number => {
    if (current !== undefined && wantsStandby(spec.Labels) !== wantsStandby(current.Spec.Labels))
      return wantsStandby(spec.Labels) ? 3 : -1
    const isShared = steps.some((other) => {
      return other.spec !== spec && namesOf(other.spec).some((name) => namesOf(spec).includes(name))
    })
    if (!isShared) return 2
    const { Placement, ContainerSpec: container } = spec.TaskTemplate
    if (Placement?.Constraints?.length || container.Mounts?.some(isRequiredVolume)) return 0
    return dataPolicy(spec).onDrain === 'leave' ? 2 : 1
  }
  const ranks = new Map(steps.map((step) => [step, rank(step)]))
  return steps.toSorted((a, b) => (ranks.get(a) ?? 0) - (ranks.get(b) ?? 0))
}

function namesOf({ TaskTemplate }: ServiceSpec): string[] {
  const mounts = TaskTemplate.ContainerSpec.Mounts ?? []
  return mounts.flatMap(({ Type, Source }) => (Type === 'volume' && Source ? Source : []))
}
