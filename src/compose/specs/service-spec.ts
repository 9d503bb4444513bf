/**
 * A service of a stack as the API takes it: the same request that `docker stack deploy` sends, so
 * that either tool may update what the other one made without replacing a task.
 * Source: docker/cli `cli/compose/convert/service.go`, in its behaviour.
 */
import { hostAddressError } from '../../formats/published-address.ts'
import { parseCpus } from '../../formats/quantity.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { PortConfig, ServiceSpec, TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'
import { containerSpec } from './container-spec.ts'
import type { StackContext } from '../file-references.ts'
import { networkNames } from './object-specs.ts'
import { PathError } from '../problem.ts'
import type { Path } from '../problem.ts'
import type { Service } from '../schema.ts'
import { DEFAULT_NETWORK, IMAGE_LABEL, nameInSwarm, stackLabels } from '../stack-names.ts'
import { withoutEmpty } from './without-empty.ts'

type Deploy = NonNullable<Service['deploy']>

/** Networks of the node itself: their members have no names there. */
const NODE_NETWORKS: ReadonlySet<string> = new Set(['host', 'bridge', 'none', 'default'])

/** The spec of the stack's service `name`. @throws PathError */
export function serviceSpec(name: string, context: StackContext): ServiceSpec {
  const service = context.stack.services[name] ?? {}
  const path = ['services', name]
  const { image = '', deploy = {}, logging } = service
  if (image === '') {
    throw new PathError(path, 'has no image: build one, push it to a registry and name it here')
  }
  return {
    Name: nameInSwarm(context.name, name),
    Labels: { ...stackLabels(context.name, deploy.labels), [IMAGE_LABEL]: image },
    TaskTemplate: {
      ContainerSpec: containerSpec(service, context, path),
      Resources: resources(deploy, path),
      ...withoutUndefined({
        RestartPolicy: restartPolicy(service, path),
        LogDriver: logging && withoutUndefined({ Name: logging.driver, Options: logging.options }),
      }),
      Placement: placement(deploy),
      Networks: networks(name, context),
      ForceUpdate: 0,
    },
    Mode: modeOf(service, path),
    ...withoutUndefined({
      UpdateConfig: updateConfig(deploy.update_config),
      RollbackConfig: updateConfig(deploy.rollback_config),
    }),
    EndpointSpec: endpointSpec(service, path),
  }
}

function resources({ resources: given }: Deploy, path: Path): NonNullable<TaskSpec['Resources']> {
  const at = [...path, 'deploy', 'resources']
  const { limits, reservations } = given ?? {}
  return withoutUndefined({
    Limits:
      limits &&
      withoutEmpty({
        NanoCPUs: cpus(limits.cpus, [...at, 'limits', 'cpus']),
        MemoryBytes: limits.memory,
        Pids: limits.pids,
      }),
    Reservations:
      reservations &&
      withoutEmpty({
        NanoCPUs: cpus(reservations.cpus, [...at, 'reservations', 'cpus']),
        MemoryBytes: reservations.memory,
        GenericResources: reservations.generic_resources?.map((one) => ({
          DiscreteResourceSpec: {
            Kind: one.discrete_resource_spec?.kind ?? '',
            Value: one.discrete_resource_spec?.value ?? 0,
          },
        })),
      }),
  })
}

function cpus(text: string | undefined, path: Path): number | undefined {
  const value = text === undefined ? undefined : parseCpus(text)
  if (!Number.isNaN(value)) return value
  throw new PathError(path, `must be a number of processors such as 0.5, not "${text ?? ''}"`)
}

function restartPolicy(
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
  const [, word, attempts] = /^(always|unless-stopped|on-failure)(?::(\d+))?$/.exec(restart) ?? []
  if (word === undefined) {
    const known = 'no, always, unless-stopped, on-failure or on-failure:3'
    throw new PathError([...path, 'restart'], `must be ${known}, not "${restart}"`)
  }
  return {
    Condition: word === 'on-failure' ? 'on-failure' : 'any',
    ...(Number(attempts ?? 0) > 0 ? { MaxAttempts: Number(attempts) } : {}),
  }
}

function placement({ placement: given = {} }: Deploy): NonNullable<TaskSpec['Placement']> {
  return withoutEmpty({
    Constraints: given.constraints,
    Preferences: given.preferences?.map(({ spread = '' }) => ({
      Spread: { SpreadDescriptor: spread },
    })),
    MaxReplicas: given.max_replicas_per_node,
  })
}

function networks(
  name: string,
  { stack, name: title }: StackContext,
): NonNullable<TaskSpec['Networks']> {
  const { networks: given } = stack.services[name] ?? {}
  return networkNames(given)
    .map((one) => {
      const network = stack.networks[one]
      if (network === undefined && one !== DEFAULT_NETWORK) {
        const advice = `add "${one}:" to the networks at the end of the file`
        const path = ['services', name, 'networks', one]
        throw new PathError(path, `the network "${one}" is not defined: ${advice}`)
      }
      const Target = nameInSwarm(title, one, network)
      const { aliases = [], driver_opts: DriverOpts } = given?.[one] ?? {}
      const Aliases = NODE_NETWORKS.has(Target) ? aliases : [...aliases, name]
      return {
        Target,
        ...(Aliases.length === 0 ? {} : { Aliases }),
        ...withoutUndefined({ DriverOpts }),
      }
    })
    .toSorted((a, b) => (a.Target < b.Target ? -1 : 1))
}

function modeOf({ deploy = {}, scale }: Service, path: Path): NonNullable<ServiceSpec['Mode']> {
  const { mode = 'replicated', replicas = scale } = deploy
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

function updateConfig(given: Deploy['update_config']): UpdateConfig | undefined {
  if (given === undefined) return undefined
  return {
    Parallelism: given.parallelism ?? 1,
    ...withoutEmpty({
      Delay: given.delay,
      FailureAction: given.failure_action,
      Monitor: given.monitor,
      Order: given.order,
    }),
    MaxFailureRatio: given.max_failure_ratio ?? 0,
  }
}

function endpointSpec(
  { ports = [], deploy }: Service,
  path: Path,
): NonNullable<ServiceSpec['EndpointSpec']> {
  const found = ports.map((port, index): PortConfig => {
    const { target, protocol } = port
    if (target === undefined) throw new PathError([...path, 'ports', index], 'needs a target')
    const refusal = hostAddressError(port.host_ip ?? '')
    // Without the index, which ranges and merged files have shifted.
    if (refusal !== undefined) throw new PathError([...path, 'ports'], `port ${target}: ${refusal}`)
    return {
      ...withoutUndefined({ Name: port.name, Protocol: protocol }),
      TargetPort: target,
      ...withoutEmpty({ PublishedPort: port.published, PublishMode: port.mode }),
    }
  })
  const sorted = found.toSorted((a, b) => (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0))
  return {
    ...withoutUndefined({ Mode: deploy?.endpoint_mode }),
    ...(sorted.length === 0 ? {} : { Ports: sorted }),
  }
}
