/**
 * Applies the flags of `service update` to a service spec, leaving everything else unchanged.
 * Removals are applied before additions, so that a single command can replace a value. The
 * behaviour follows `docker service update`.
 */
import { nextForceUpdate } from '../../client/service-changes.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type {
  ContainerSpec,
  GenericResourceSpec,
  Labels,
  Placement,
  ResourceSpec,
  ServiceSpec,
  TaskSpec,
  UpdateConfig,
} from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'
import { applyContainerFlags, applyLogDriverFlags } from './container-flags.ts'
import { updateSecretsAndConfigs, type SecretAndConfigReferences } from './secret-flags.ts'
import { updateHealthcheck } from './healthcheck.ts'
import { parseServiceSwap } from './limit-flags.ts'
import { parseMount } from './mount.ts'
import { parseNetworkAttachment } from './network-attachment.ts'
import { maxConcurrent } from './service-spec.ts'
import { applyPublishFlags } from './publish-update.ts'
import { withRunOptionFlags } from './run-option-flags.ts'
import {
  parseCommand,
  parseContainerSettings,
  parseEndpointMode,
  resolveEnvEntry,
  parseGenericResource,
  parsePairs,
  parsePreference,
  parseResources,
  parseRestartPolicy,
  type Environment,
} from './service-parts.ts'
import { parseUpdateConfig } from './update-config.ts'

/** Inputs to the update other than the flags. */
interface UpdateInputs {
  readonly environment: Environment
  /** Maps each network given to `--network-rm` or `--network-add` to its name and ID. */
  readonly networkNames: ReadonlyMap<string, readonly string[]>
  /** The secrets and configs named by `--secret-add` and `--config-add`. */
  readonly files: SecretAndConfigReferences
}

/** @throws CommandError */
export function applyUpdateFlags(
  args: Arguments,
  spec: ServiceSpec,
  { environment, networkNames, files }: UpdateInputs,
): ServiceSpec {
  const { TaskTemplate: template } = spec
  const { ForceUpdate: forceUpdate = 0 } = template
  const updated = applyPublishFlags(args, {
    ...spec,
    ...updateLabels(args, 'label', spec.Labels),
    TaskTemplate: {
      ...template,
      ContainerSpec: {
        ...updateContainer(args, template.ContainerSpec, environment),
        ...updateSecretsAndConfigs(args, template.ContainerSpec, files),
      },
      ...updateResources(args, template),
      ...updateRestartPolicy(args, template),
      ...updatePlacement(args, template.Placement),
      ...updateNetworks(args, template, networkNames),
      ...applyLogDriverFlags(args, template.LogDriver),
      ForceUpdate: args.flag('force') ? nextForceUpdate(forceUpdate) : forceUpdate,
    },
    ...updateMode(args, spec),
    ...updateEndpointMode(args, spec),
    ...withoutUndefined({
      UpdateConfig: applyUpdateConfigFlags(args, 'update', spec.UpdateConfig),
      RollbackConfig: applyUpdateConfigFlags(args, 'rollback', spec.RollbackConfig),
    }),
  })
  return withRunOptionFlags(args, updated)
}

/**
 * Applies the `--update-*` or `--rollback-*` flags to the existing configuration. Returns undefined
 * if none of them is set.
 */
function applyUpdateConfigFlags(
  args: Arguments,
  kind: 'update' | 'rollback',
  previous: UpdateConfig | undefined,
): UpdateConfig | undefined {
  const requested = parseUpdateConfig(args, kind)
  if (requested === undefined || previous === undefined) return requested
  const { Parallelism: parallelism, ...change } = requested
  const isExplicit = args.has(`${kind}-parallelism`) && parallelism !== undefined
  return { ...previous, ...change, ...(isExplicit ? { Parallelism: parallelism } : {}) }
}

function updateContainer(
  args: Arguments,
  container: ContainerSpec,
  environment: Environment,
): ContainerSpec {
  const containerArgs = args.text('args')
  const { Healthcheck: previous, ...rest } = container
  return {
    ...rest,
    ...withoutUndefined({
      Image: args.text('image'),
      Args: containerArgs === undefined ? undefined : parseCommand('args', containerArgs),
    }),
    ...parseContainerSettings(args),
    ...applyContainerFlags(args, container),
    ...updateLabels(args, 'container-label', container.Labels),
    ...updateEnv(args, container.Env ?? [], environment),
    ...updateMounts(args, container.Mounts ?? []),
    ...updateCapabilities(args, container),
    ...withoutUndefined({ Healthcheck: updateHealthcheck(args, previous) }),
  }
}

function updateLabels(
  args: Arguments,
  flag: 'label' | 'container-label',
  previous: Labels | undefined,
): { readonly Labels?: Labels } {
  const added = parsePairs(args.list(`${flag}-add`))
  const removals = new Set(args.list(`${flag}-rm`))
  if (removals.size === 0 && Object.keys(added).length === 0) return {}
  const remaining = Object.entries(previous ?? {}).filter(([key]) => !removals.has(key))
  return { Labels: { ...Object.fromEntries(remaining), ...added } }
}

function updateEnv(
  args: Arguments,
  previous: readonly string[],
  environment: Environment,
): Pick<ContainerSpec, 'Env'> {
  const added = args.list('env-add').flatMap((text) => resolveEnvEntry(text, environment))
  const removals = new Set([...args.list('env-rm'), ...added.map(nameOf)])
  if (removals.size === 0) return {}
  return { Env: [...previous.filter((entry) => !removals.has(nameOf(entry))), ...added] }
}

function nameOf(entry: string): string {
  return entry.split('=')[0] ?? ''
}

/**
 * Applies `--mount-add` and `--mount-rm`. An added mount replaces an existing one with the same
 * target.
 */
function updateMounts(
  args: Arguments,
  previous: NonNullable<ContainerSpec['Mounts']>,
): Pick<ContainerSpec, 'Mounts'> {
  const added = args.list('mount-add').map(parseMount)
  const removals = new Set([...args.list('mount-rm'), ...added.map(({ Target: target }) => target)])
  if (removals.size === 0) return {}
  return { Mounts: [...previous.filter(({ Target: target }) => !removals.has(target)), ...added] }
}

/**
 * Applies `--cap-add` and `--cap-drop`. Adding a capability removes it from the drop list, and vice
 * versa.
 */
function updateCapabilities(
  args: Arguments,
  container: ContainerSpec,
): Pick<ContainerSpec, 'CapabilityAdd' | 'CapabilityDrop'> {
  const added = args.list('cap-add')
  const dropped = args.list('cap-drop')
  if (added.length + dropped.length === 0) return {}
  const { CapabilityAdd: addedBefore = [], CapabilityDrop: droppedBefore = [] } = container
  return {
    CapabilityAdd: mergeCapabilities(addedBefore, added, dropped),
    CapabilityDrop: mergeCapabilities(droppedBefore, dropped, added),
  }
}

function mergeCapabilities(
  previous: readonly string[],
  additions: readonly string[],
  removals: readonly string[],
): readonly string[] {
  return [...new Set([...previous, ...additions])].filter((name) => !removals.includes(name))
}

function updateResources(args: Arguments, template: TaskSpec): Pick<TaskSpec, 'Resources'> {
  const limits = parseResources(args, 'limit')
  const reservations = {
    ...parseResources(args, 'reserve'),
    ...updateGenericResources(args, template.Resources?.Reservations),
  }
  const swap = parseServiceSwap(args)
  if (Object.keys({ ...limits, ...reservations, ...swap }).length === 0) return {}
  const { Resources: previous } = template
  return {
    Resources: {
      ...previous,
      ...swap,
      Limits: { ...previous?.Limits, ...limits },
      Reservations: { ...previous?.Reservations, ...reservations },
    },
  }
}

/**
 * Applies the generic resource flags. An added reservation replaces an existing one of the same
 * kind.
 */
function updateGenericResources(
  args: Arguments,
  { GenericResources: previous = [] }: ResourceSpec = {},
): Pick<ResourceSpec, 'GenericResources'> {
  const added = args.list('generic-resource-add').map(parseGenericResource)
  const removals = new Set([...args.list('generic-resource-rm'), ...added.map(kindOf)])
  if (removals.size === 0) return {}
  return { GenericResources: [...previous.filter((item) => !removals.has(kindOf(item))), ...added] }
}

function kindOf({ DiscreteResourceSpec, NamedResourceSpec }: GenericResourceSpec): string {
  return DiscreteResourceSpec?.Kind ?? NamedResourceSpec?.Kind ?? ''
}

function updateRestartPolicy(args: Arguments, template: TaskSpec): Pick<TaskSpec, 'RestartPolicy'> {
  const change = parseRestartPolicy(args)
  if (Object.keys(change).length === 0) return {}
  return { RestartPolicy: { ...template.RestartPolicy, ...change } }
}

function updatePlacement(args: Arguments, previous: Placement = {}): Pick<TaskSpec, 'Placement'> {
  const constraints = updateList(previous.Constraints ?? [], {
    added: args.list('constraint-add'),
    removals: args.list('constraint-rm'),
  })
  const preferences = updateList(previous.Preferences ?? [], {
    added: args.list('placement-pref-add').map(parsePreference),
    removals: args.list('placement-pref-rm').map(parsePreference),
  })
  const maxPerNode = args.number('replicas-max-per-node', 'uint')
  if (constraints === undefined && preferences === undefined && maxPerNode === undefined) return {}
  const change = { Constraints: constraints, Preferences: preferences, MaxReplicas: maxPerNode }
  return { Placement: { ...previous, ...withoutUndefined(change) } }
}

/**
 * Applies additions and removals to a list, comparing items by value. Returns undefined if there
 * are no changes.
 */
function updateList<T>(
  previous: readonly T[],
  change: { readonly added: readonly T[]; readonly removals: readonly T[] },
): readonly T[] | undefined {
  const { added, removals } = change
  if (added.length + removals.length === 0) return undefined
  const excluded = new Set([...removals, ...added].map((item) => JSON.stringify(item)))
  return [...previous.filter((item) => !excluded.has(JSON.stringify(item))), ...added]
}

/**
 * Applies `--network-add` and `--network-rm`. The spec may refer to a network by name or by ID, so
 * both are matched.
 */
function updateNetworks(
  args: Arguments,
  template: TaskSpec,
  networkNames: UpdateInputs['networkNames'],
): Pick<TaskSpec, 'Networks'> {
  const added = args.list('network-add').map(parseNetworkAttachment)
  const removed = args.list('network-rm')
  if (added.length + removed.length === 0) return {}
  const excluded = new Set(
    [...removed, ...added.map(({ Target: target }) => target)].flatMap((name) => [
      name,
      ...(networkNames.get(name) ?? []),
    ]),
  )
  const previous = template.Networks ?? []
  return { Networks: [...previous.filter(({ Target: target }) => !excluded.has(target)), ...added] }
}

function updateEndpointMode(args: Arguments, spec: ServiceSpec): Pick<ServiceSpec, 'EndpointSpec'> {
  const Mode = parseEndpointMode(args)
  return Mode === undefined ? {} : { EndpointSpec: { ...spec.EndpointSpec, Mode } }
}

/** @throws CommandError if the service is not replicated */
function updateMode(args: Arguments, spec: ServiceSpec): Pick<ServiceSpec, 'Mode'> {
  const replicas = args.number('replicas', 'uint')
  const { ReplicatedJob: job } = spec.Mode ?? {}
  const MaxConcurrent = maxConcurrent(args, { isReplicatedJob: job !== undefined })
  if (job !== undefined) {
    const changes = withoutUndefined({ MaxConcurrent, TotalCompletions: replicas })
    return { Mode: { ReplicatedJob: { ...job, ...changes } } }
  }
  if (replicas === undefined) return {}
  if (spec.Mode?.Replicated === undefined) {
    throw new CommandError('replicas can only be used with replicated or replicated-job mode')
  }
  return { Mode: { Replicated: { ...spec.Mode.Replicated, Replicas: replicas } } }
}
