/**
 * Turns a stack into the steps that deploy it, and collects the problems that a client can find
 * by itself. It changes nothing. `validation.ts` adds the problems that only the daemon can find.
 */
import { isSwarmError } from '../base/errors.ts'
import { PathError, type Path } from '../compose/errors.ts'
import { isReferenced } from '../compose/file-references.ts'
import type { LoadedStack, Stack } from '../compose/load.ts'
import { networkSpecs, secretOrConfigBody } from '../compose/specs/object-specs.ts'
import type { SecretOrConfigBody } from '../compose/specs/object-specs.ts'
import { buildServiceSpec } from '../compose/specs/service-spec.ts'
import { PROJECT_LABEL, nameInSwarm } from '../compose/stack-names.ts'
import { dependenciesOf, startOrder } from '../compose/start-order.ts'
import type { NetworkSpec, ServiceSpec, ContainerSpec } from '../store/specs/spec.ts'
import { ApiError } from '../client/connection.ts'
import { filterQuery, type SwarmApi } from '../client/swarm-api.ts'
import { editedSpec } from './edits/edited-spec.ts'
import { portTakersLast, removalIndex } from './gate-order.ts'
import { differences, networkChanges } from './network-changes.ts'
import {
  SECRET_AND_CONFIG_KINDS,
  fetchStackObjects,
  leftoverServices,
  leftoverWarning,
} from './objects.ts'
import { conflictsWith, portsOf, withoutPorts } from './port-conflicts.ts'
import type { FileKind, ServiceStep, Step } from './steps.ts'
import { deviceOptions } from '../store/specs/device-options.ts'
import { hostExposures, kernelOptions } from '../store/specs/kernel-options.ts'
import { relabellingOf } from '../store/specs/relabel-options.ts'
import { ORDINARY_RUNTIMES, RUNTIME_LABEL } from '../store/specs/run-options.ts'
import { USERNS_LABEL } from '../store/specs/user-namespace.ts'
import { dataPolicy } from '../store/specs/data-policy.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { NetworkJson } from '../api/networks/network-json.ts'
import { FILES_LABEL, REQUIRED_LABEL, isRequiredVolume } from '../store/specs/compose-mounts.ts'
import { replacedVolumes, rivalWriters } from './mounts/data-conflicts.ts'
import { wantsStandby } from '../store/specs/standby.ts'

export interface PlanOptions {
  readonly name: string
  /** Whether to remove services that are no longer in the files. */
  readonly prune: boolean
  /** Whether to rotate secrets and configs, as the Compose dialect always does. */
  readonly rotatesFiles?: boolean
  /** The stack file before it was edited. If it is given, only the edits are deployed. */
  readonly base?: Stack | undefined
}

/** Networks that every node has. */
const NODE_NETWORKS: ReadonlySet<string> = new Set(['host', 'bridge', 'none'])

export class StackPlan {
  readonly steps: Step[] = []
  /** Errors with file and line. The stack must not be deployed if there are any. */
  readonly problems: Error[] = []
  readonly warnings = new Set<string>()
  /** The IDs of secrets and configs by name; empty for those that do not exist yet. */
  readonly ids = { secrets: new Map<string, string>(), configs: new Map<string, string>() }
  /** The names of the objects that services cannot use because of one of the problems. */
  readonly unusable = {
    networks: new Set<string>(),
    secrets: new Set<string>(),
    configs: new Set<string>(),
  }
  /** The API's rule for a secret or config with other content. Without one, it is refused. */
  readonly rotate: '1' | 'changed' | undefined
  readonly #api: SwarmApi
  readonly #loaded: LoadedStack
  /** The stack's name. */
  readonly #name: string
  readonly #base: Stack | undefined

  private constructor(api: SwarmApi, loaded: LoadedStack, options: PlanOptions) {
    this.#api = api
    this.#loaded = loaded
    this.#name = options.name
    this.#base = options.base
    if (loaded.stack.dialect === 'compose') this.rotate = 'changed'
    else if (options.rotatesFiles === true) this.rotate = '1'
  }

  /** @throws ApiError */
  static async create(
    api: SwarmApi,
    loaded: LoadedStack,
    options: PlanOptions,
  ): Promise<StackPlan> {
    const { name, prune } = options
    const plan = new StackPlan(api, loaded, options)
    const { services, networks } = await fetchStackObjects(api, name)
    await plan.#planNetworks(networks)
    for (const kind of SECRET_AND_CONFIG_KINDS) await plan.#planFiles(kind)
    plan.#planServices(services)
    const leftovers = leftoverServices(loaded, name, plan.#knownServices(services))
    if (options.base !== undefined) plan.#restrictToEdits(prune ? [] : leftovers)
    if (prune) plan.#planRemovals(leftovers)
    if (loaded.stack.dialect === 'compose') plan.#checkProject(prune ? [] : leftovers)
    return plan
  }

  /** Returns `current` itself if only edits are deployed, and it has none. @throws PathError */
  serviceSpec(name: string, current: ServiceSpec | undefined): ServiceSpec {
    const context = { ...this.ids, stack: this.#loaded.stack, name: this.#name }
    if (this.#base === undefined) return buildServiceSpec(name, context)
    return editedSpec(name, { ...context, base: this.#base }, current)
  }

  /** An edit can only remove a service that was in the file before. */
  #knownServices(services: readonly ServiceJson[]): readonly ServiceJson[] {
    if (this.#base === undefined) return services
    const names = Object.keys(this.#base.services).map((key) => nameInSwarm(this.#name, key))
    return services.filter(({ Spec }) => names.includes(Spec.Name))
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
    this.problems.push(this.#loaded.errorAt(path, message))
  }

  /** Returns the result of `action`, or records its error and returns undefined. */
  #attempt<T>(action: () => T): T | undefined {
    try {
      return action()
    } catch (error) {
      if (error instanceof PathError) this.#report(error.path, error.message)
      else if (isSwarmError(error)) this.problems.push(error)
      else throw error
      return undefined
    }
  }

  #checkProject(leftovers: readonly ServiceJson[]): void {
    if (leftovers.length > 0) this.warnings.add(leftoverWarning(leftovers))
    for (const { spec, current, path } of this.steps.filter((step) => step.type === 'service')) {
      const problems = current ? replacedVolumes(spec, current.Spec) : rivalWriters(spec, leftovers)
      for (const problem of problems) this.#report([...path, 'volumes'], problem)
    }
  }

  #planRemovals(leftovers: readonly ServiceJson[]): void {
    for (const current of leftovers) {
      this.steps.splice(removalIndex(this.steps, current), 0, { type: 'prune', path: [], current })
    }
  }

  async #planNetworks(existing: readonly NetworkJson[]): Promise<void> {
    const { stack } = this.#loaded
    const pathOf = (name: string): Path => {
      const isNamed = (key: string): boolean =>
        nameInSwarm(this.#name, key, stack.networks[key]) === name
      return ['networks', Object.keys(stack.networks).find(isNamed) ?? 'default']
    }
    const { own, external } = networkSpecs(stack, this.#name)
    for (const name of external) {
      if (NODE_NETWORKS.has(name) || (await this.#hasNetwork(name))) continue
      this.unusable.networks.add(name)
      const advice = `create it first: skein network create ${name}`
      this.#report(pathOf(name), `network "${name}" not found in the swarm; ${advice}`)
    }
    for (const spec of own) {
      const current = existing.find(({ Name }) => Name === spec.Name)
      if (current === undefined) this.steps.push({ type: 'network', path: pathOf(spec.Name), spec })
      else this.#compareNetwork(spec, current, pathOf(spec.Name))
    }
  }

  async #hasNetwork(name: string): Promise<boolean> {
    try {
      await this.#api.network(name)
      return true
    } catch (error) {
      if (error instanceof ApiError && error.status === 404) return false
      throw error
    }
  }

  #compareNetwork(spec: NetworkSpec, current: NetworkJson, path: Path): void {
    const changes = networkChanges(spec, current)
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
    const { stack, variables, access } = this.#loaded
    const objects = Object.entries(stack[kind]).map(([key, object]) => {
      return { key, object, name: nameInSwarm(this.#name, key, object) }
    })
    if (objects.length === 0) return
    const names = objects.map(({ name }) => name)
    const existing = await this.#api.secretsOrConfigs(kind, filterQuery({ names }))
    for (const { key, object, name } of objects) {
      // Compose reads only the files that a running service uses.
      if (stack.dialect === 'compose' && !isReferenced(stack, kind, key)) continue
      const path = [kind, key]
      const current = existing.find(({ Spec }) => Spec.Name === name)
      this.ids[kind].set(name, current?.ID ?? '')
      const spec =
        object.external === true
          ? undefined
          : this.#attempt(() =>
              secretOrConfigBody(stack, kind, key, { name: this.#name, variables, access }),
            )
      if (spec === undefined && current === undefined) this.unusable[kind].add(name)
      if (spec === undefined) {
        if (object.external === true && current === undefined) this.#reportMissing(kind, key, name)
      } else if (current !== undefined && templateOf(current.Spec) !== templateOf(spec)) {
        const advice = `use another name, such as "name: ${name}-2"`
        this.#report(
          path,
          `${name} already exists, and template_driver cannot be changed; ${advice}`,
        )
      } else this.steps.push({ type: kind, path, spec, current })
    }
  }

  /** Reports a missing external secret or config, unless no service uses it. */
  #reportMissing(kind: FileKind, key: string, name: string): void {
    if (!isReferenced(this.#loaded.stack, kind, key)) return
    const noun = kind.slice(0, -1)
    const advice = `create it first: skein ${noun} create ${name} FILE`
    this.#report([kind, key], `${noun} "${name}" not found in the swarm; ${advice}`)
  }

  #planServices(existing: readonly ServiceJson[]): void {
    const { stack } = this.#loaded
    const order = this.#attempt(() => startOrder(stack.services))
    const stepsOf = (name: string): ServiceStep[] => {
      const current = existing.find(({ Spec }) => Spec.Name === nameInSwarm(this.#name, name))
      const spec = this.#attempt(() => this.serviceSpec(name, current?.Spec))
      if (spec === undefined) return []
      const dependencies = order === undefined ? [] : dependenciesOf(stack.services, name)
      return [{ type: 'service', path: ['services', name], name, dependencies, spec, current }]
    }
    const stages = (order ?? [Object.keys(stack.services)]).map((names) => names.flatMap(stepsOf))
    const steps = portTakersLast(stages.flatMap(ownersFirst), existing)
    for (const [index, step] of steps.entries()) {
      for (const holder of steps.slice(index + 1)) this.#planRelease(holder, step)
      this.steps.push(step)
      this.#compareDialects(step)
      this.#compareVolumeLabels(step)
      for (const text of runOptionNotices(step.spec, step.current?.Spec)) this.warnings.add(text)
    }
  }

  /** Adds a step if `holder`, which is deployed later, is giving up ports that `receiver` needs. */
  #planRelease({ current, spec: next, path }: ServiceStep, receiver: ServiceStep): void {
    if (current === undefined) return
    const ports = portsOf(receiver.spec).filter(
      (port) => conflictsWith(port, portsOf(current.Spec)) && !conflictsWith(port, portsOf(next)),
    )
    if (ports.length === 0) return
    const earlier = this.steps.findLast(
      (step) => step.type === 'release' && step.current === current,
    )
    const spec = withoutPorts(earlier?.type === 'release' ? earlier.spec : current.Spec, ports)
    this.steps.push({ type: 'release', path, ports, spec, current })
  }

  #compareDialects({ spec, current, path }: ServiceStep): void {
    if (current?.Spec.Labels?.[PROJECT_LABEL] !== this.#name) return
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
 * Announces what a deployment newly grants to a service. `docker stack` and earlier releases ignore
 * these keys, so a stack file may have had them for years without any effect.
 */
function runOptionNotices(next: ServiceSpec, current: ServiceSpec | undefined): string[] {
  const before = new Set(current && grants(current))
  return grants(next)
    .filter((grant) => !before.has(grant))
    .map((grant) => `Service ${next.Name} will ${grant}`)
}

function grants({ Labels: labels = {}, TaskTemplate: template }: ServiceSpec): string[] {
  const { isPrivileged = false, devices = [], deviceRules = [] } = deviceOptions(labels)
  const runtime = labels[RUNTIME_LABEL]
  return [
    ...(isPrivileged ? ['be privileged, with full access to its nodes'] : []),
    ...devices.map(({ source }) => `get the device ${source}, and run only on nodes that have it`),
    ...deviceRules.map((rule) => `be allowed to use the devices that match "${rule}"`),
    ...hostExposures(kernelOptions(labels)).map(({ subject }) => `get ${subject}`),
    ...(runtime === undefined ? [] : [runtimeGrant(runtime)]),
    ...(labels[USERNS_LABEL] === 'host' ? ['run without a user namespace on every node'] : []),
    ...selinuxGrants(template.ContainerSpec).map((grant) => `${grant} on nodes that use SELinux`),
  ]
}

function selinuxGrants(container: ContainerSpec): string[] {
  const { Disable: isDisabled, Type: type } = container.Privileges?.SELinuxContext ?? {}
  return [
    ...(isDisabled === true ? ['run unconfined'] : []),
    ...(type ? [`run with the type ${type}`] : []),
    ...Object.keys(relabellingOf(container)).map((path) => `relabel the files mounted at ${path}`),
  ]
}

function runtimeGrant(runtime: string): string {
  return ORDINARY_RUNTIMES.includes(runtime)
    ? 'run only in ordinary containers, never in a sandbox'
    : `run only on nodes that have the runtime "${runtime}"`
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
