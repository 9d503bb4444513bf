/**
 * Converts a service in a stack file to an API spec. The result is the same request that `docker
 * stack deploy` sends, so that either tool can update the other's services without replacing any
 * tasks. The behaviour follows docker/cli `cli/compose/convert/service.go`.
 */
import { parseCpus } from '../../formats/quantity.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { dependencyLabels } from '../../store/specs/job-dependencies.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import { parseHostAddress, withPublications } from '../../store/specs/published-addresses.ts'
import type { Publication } from '../../store/specs/published-addresses.ts'
import { PROJECT_LABEL } from '../../store/specs/spec.ts'
import type { ServiceSpec, TaskSpec, UpdateConfig, Labels } from '../../store/specs/spec.ts'
import { buildContainerSpec } from './container-spec.ts'
import { withComposeSettings } from '../dialect/spec-settings.ts'
import type { StackContext } from '../file-references.ts'
import { withGpuDevices } from '../gpu-requests.ts'
import { networkNames } from './object-specs.ts'
import { PathError, type Path } from '../errors.ts'
import type { Service } from '../schema.ts'
import { DEFAULT_NETWORK, IMAGE_LABEL, objectName, stackLabels } from '../stack-names.ts'
import { dependenciesOf } from '../start-order.ts'
import { checkTemplates } from './service-templates.ts'
import { withoutEmpty } from './without-empty.ts'
import {
  DEVICES_LABEL,
  DEVICE_RULES_LABEL,
  PRIVILEGED_LABEL,
} from '../../store/specs/device-options.ts'
import { RUNTIME_LABEL } from '../../store/specs/run-options.ts'
import { USERNS_LABEL } from '../../store/specs/user-namespace.ts'
import { ownValue } from '../../base/reserved-key.ts'

const KEYS = [
  ['devices', DEVICES_LABEL],
  ['device_cgroup_rules', DEVICE_RULES_LABEL],
  ['privileged', PRIVILEGED_LABEL],
  ['runtime', RUNTIME_LABEL],
  ['userns_mode', USERNS_LABEL],
] as const

type Deploy = NonNullable<Service['deploy']>

/** Built-in node networks, which do not support service aliases. */
const NODE_NETWORKS: ReadonlySet<string> = new Set(['host', 'bridge', 'none', 'default'])

/**
 * Builds the spec of the stack's service `name`.
 * @throws PathError
 */
export function buildServiceSpec(name: string, context: StackContext): ServiceSpec {
  const service = context.stack.services[name] ?? {}
  const path = ['services', name]
  const { image = '', deploy = {}, logging } = service
  if (image === '') {
    throw new PathError(path, 'no image specified: set "image", or set "build" and pass --build')
  }
  const spec = {
    Name: objectName(context, 'services', name),
    Labels: {
      ...leaderDependencies(name, context),
      ...stackLabels(context.name, deploy.labels),
      ...runOptionLabels(
        context.stack.dialect === 'compose' ? withGpuDevices(service, path) : service,
        path,
      ),
      [IMAGE_LABEL]: image,
      ...(context.stack.dialect === 'compose' && { [PROJECT_LABEL]: context.name }),
    },
    TaskTemplate: {
      ContainerSpec: buildContainerSpec(service, context, path),
      Resources: { ...buildResources(deploy, path), ...buildSwap(service, path) },
      ...withoutUndefined({
        RestartPolicy: buildRestartPolicy(service, path),
        LogDriver: logging && withoutUndefined({ Name: logging.driver, Options: logging.options }),
      }),
      Placement: buildPlacement(deploy),
      Networks: buildNetworks(name, context),
      ForceUpdate: 0,
    },
    Mode: buildMode(service, path),
    ...withoutUndefined({
      UpdateConfig: buildUpdateConfig(deploy.update_config),
      RollbackConfig: buildUpdateConfig(deploy.rollback_config),
    }),
    EndpointSpec: withoutUndefined({ Mode: deploy.endpoint_mode }),
  }
  const published = withPublications(spec, buildPorts(service, path))
  const isCompose = context.stack.dialect === 'compose'
  const complete = isCompose ? withComposeSettings(published, service, context.stack) : published
  checkTemplates(complete, path)
  return complete
}

/** The leader starts scheduled runs, and the tasks of sites that a deployment has not reached. */
function leaderDependencies(dependent: string, context: StackContext): Labels {
  const { services } = context.stack
  const isPerSite = (name: string): boolean =>
    services[name]?.deploy?.labels?.[PER_SITE_LABEL] !== undefined
  const isScheduled = hasSchedule(services[dependent]?.deploy?.labels)
  if (!isScheduled && !isPerSite(dependent)) return {}
  return dependencyLabels(
    dependenciesOf(services, dependent)
      .filter(({ name }) => isScheduled || isPerSite(name))
      .map(({ name, condition }) => ({
        name: objectName(context, 'services', name),
        mustComplete: condition === 'service_completed_successfully',
      })),
  )
}

function buildResources(
  { resources: config }: Deploy,
  path: Path,
): NonNullable<TaskSpec['Resources']> {
  const resourcesPath = [...path, 'deploy', 'resources']
  const { limits, reservations } = config ?? {}
  return withoutUndefined({
    Limits:
      limits &&
      withoutEmpty({
        NanoCPUs: toNanoCpus(limits.cpus, [...resourcesPath, 'limits', 'cpus']),
        MemoryBytes: limits.memory,
        Pids: limits.pids,
      }),
    Reservations:
      reservations &&
      withoutEmpty({
        NanoCPUs: toNanoCpus(reservations.cpus, [...resourcesPath, 'reservations', 'cpus']),
        MemoryBytes: reservations.memory,
        GenericResources: reservations.generic_resources?.map((item) => ({
          DiscreteResourceSpec: {
            Kind: item.discrete_resource_spec?.kind ?? '',
            Value: item.discrete_resource_spec?.value ?? 0,
          },
        })),
      }),
  })
}

/** `memswap_limit` includes the memory, whereas `SwapBytes` does not. Zero means unset. */
function buildSwap(service: Service, path: Path): NonNullable<TaskSpec['Resources']> {
  const { memswap_limit: total = 0, mem_swappiness: MemorySwappiness, deploy } = service
  const memory = deploy?.resources?.limits?.memory ?? 0
  if (total > 0 && (memory === 0 || total < memory)) {
    throw new PathError(
      [...path, 'memswap_limit'],
      'includes memory, so deploy.resources.limits.memory must be set and must not exceed it',
    )
  }
  const SwapBytes = total > 0 ? total - memory : total || undefined
  return withoutUndefined({ SwapBytes, MemorySwappiness })
}

function toNanoCpus(text: string | undefined, path: Path): number | undefined {
  const value = text === undefined || text === '' ? undefined : parseCpus(text)
  if (!Number.isNaN(value)) return value
  throw new PathError(path, `must be a number of CPUs such as 0.5, not "${text ?? ''}"`)
}

function buildRestartPolicy(
  { restart = '', deploy }: Service,
  path: Path,
): TaskSpec['RestartPolicy'] | undefined {
  const policy = deploy?.restart_policy
  if (policy !== undefined) {
    return withoutUndefined({
      Condition: policy.condition,
      Delay: policy.delay,
      MaxAttempts: policy.max_attempts,
      Window: policy.window,
    })
  }
  if (restart === '' || restart === 'no' || restart === 'false') return undefined
  const [, condition, attempts] =
    /^(always|unless-stopped|on-failure)(?::(\d+))?$/.exec(restart) ?? []
  if (condition === undefined) {
    const validValues = 'no, always, unless-stopped, on-failure or on-failure:3'
    throw new PathError([...path, 'restart'], `must be ${validValues}, not "${restart}"`)
  }
  return {
    Condition: condition === 'on-failure' ? 'on-failure' : 'any',
    ...(Number(attempts ?? 0) > 0 ? { MaxAttempts: Number(attempts) } : {}),
  }
}

function buildPlacement({ placement: config = {} }: Deploy): NonNullable<TaskSpec['Placement']> {
  return withoutEmpty({
    Constraints: config.constraints,
    Preferences: config.preferences?.map(({ spread = '' }) => ({
      Spread: { SpreadDescriptor: spread },
    })),
    MaxReplicas: config.max_replicas_per_node,
  })
}

function buildNetworks(
  name: string,
  { stack, name: stackName }: StackContext,
): NonNullable<TaskSpec['Networks']> {
  const { networks: config } = stack.services[name] ?? {}
  return networkNames(config)
    .map((item) => {
      const network = ownValue(stack.networks, item)
      if (network === undefined && item !== DEFAULT_NETWORK) {
        const advice = `add "${item}:" to the top-level networks`
        const path = ['services', name, 'networks', item]
        throw new PathError(path, `the network "${item}" is not defined: ${advice}`)
      }
      const Target = objectName({ stack, name: stackName }, 'networks', item)
      const { aliases = [], driver_opts: DriverOpts } = config?.[item] ?? {}
      const Aliases = NODE_NETWORKS.has(Target) ? aliases : [...aliases, name]
      return {
        Target,
        ...(Aliases.length === 0 ? {} : { Aliases }),
        ...withoutUndefined({ DriverOpts }),
      }
    })
    .toSorted((a, b) => (a.Target < b.Target ? -1 : 1))
}

function buildMode({ deploy = {}, scale }: Service, path: Path): NonNullable<ServiceSpec['Mode']> {
  const defaultMode = hasSchedule(deploy.labels) ? 'replicated-job' : 'replicated'
  const { mode = defaultMode, replicas = scale } = deploy
  if (replicas !== undefined && mode.startsWith('global')) {
    const message = `a service of mode ${mode} runs once on each node: remove this line`
    throw new PathError([...path, 'deploy', 'replicas'], message)
  }
  switch (mode) {
    case 'replicated':
      return { Replicated: withoutUndefined({ Replicas: replicas }) }
    case 'global':
      return { Global: {} }
    case 'replicated-job':
      return {
        ReplicatedJob: withoutUndefined({ MaxConcurrent: replicas, TotalCompletions: replicas }),
      }
    case 'global-job':
      return { GlobalJob: {} }
    default:
      return mode satisfies never
  }
}

function buildUpdateConfig(config: Deploy['update_config']): UpdateConfig | undefined {
  if (config === undefined) return undefined
  return {
    Parallelism: config.parallelism ?? 1,
    ...withoutEmpty({
      Delay: config.delay,
      FailureAction: config.failure_action,
      Monitor: config.monitor,
      Order: config.order,
    }),
    MaxFailureRatio: config.max_failure_ratio ?? 0,
  }
}

function buildPorts({ ports = [] }: Service, path: Path): readonly Publication[] {
  const publications = ports.map((entry, index): Publication => {
    const { target, protocol } = entry
    if (target === undefined) throw new PathError([...path, 'ports', index], 'a target is required')
    const parsed = parseHostAddress(entry.host_ip ?? '')
    // Omit the index from the path. After port ranges are expanded and files are merged, it no
    // longer matches the position in the file.
    if (typeof parsed === 'string') {
      throw new PathError([...path, 'ports'], `port ${target}: ${parsed}`)
    }
    const port = {
      ...withoutUndefined({ Name: entry.name, Protocol: protocol }),
      TargetPort: target,
      ...withoutEmpty({ PublishedPort: entry.published, PublishMode: entry.mode }),
    }
    return { port, ...parsed }
  })
  return publications.toSorted((a, b) => (a.port.PublishedPort ?? 0) - (b.port.PublishedPort ?? 0))
}

/**
 * Converts the keys of a service that Docker's API has no fields for to `skein.*` labels.
 * @throws PathError if `deploy.labels` gives one of the labels another value
 */
function runOptionLabels(service: Service, path: Path): Labels {
  const labels: Record<string, string> = {}
  for (const [key, label] of KEYS) {
    const setting = service[key]
    if (setting === undefined) continue
    const value = [setting].flat().join(',')
    if ((service.deploy?.labels?.[label] ?? value) !== value) {
      throw new PathError([...path, key], `conflicts with ${label} in deploy.labels; remove one`)
    }
    // A label that changes nothing would still be refused by a swarm with older nodes.
    if (setting !== false && value !== '') labels[label] = value
  }
  return labels
}
