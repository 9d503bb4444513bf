/** Writes a service's spec as a section of a stack file. This reverses `../specs/`. */
import { isEmpty } from '../../base/json.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { IMAGE_LABEL } from '../stack-names.ts'
import { formatGoDuration } from '../../formats/quantity.ts'
import {
  PUBLISH_LABEL,
  formatPublication,
  publicationsOf,
} from '../../store/specs/published-addresses.ts'
import { REQUIRED_LABEL } from '../../store/specs/compose-mounts.ts'
import type { Publication } from '../../store/specs/published-addresses.ts'
import { AUTOSCALE_LABEL } from '../../store/specs/autoscale-policy.ts'
import { PROJECT_LABEL, STACK_LABEL } from '../../store/specs/spec.ts'
import type {
  ContainerSpec,
  HealthcheckSpec,
  Labels,
  ResourceSpec,
} from '../../store/specs/spec.ts'
import type { ServiceSpec, TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'

export type Section = Readonly<Record<string, unknown>>

/** A deployment derives these labels from other parts of the file. */
const DERIVED_LABELS: ReadonlySet<string> = new Set([
  STACK_LABEL,
  IMAGE_LABEL,
  PROJECT_LABEL,
  PUBLISH_LABEL,
  REQUIRED_LABEL,
])

const SIZE_UNITS = [
  [2 ** 30, 'G'],
  [2 ** 20, 'M'],
  [2 ** 10, 'K'],
] as const

/**
 * `references` are the service's networks, volumes, secrets and configs. `mask` replaces the value
 * of each variable.
 */
export function serviceSection(spec: ServiceSpec, references: Section, mask: string): Section {
  const { ContainerSpec: container, Resources: resources, LogDriver: logging } = spec.TaskTemplate
  const { SwapBytes: swap, MemorySwappiness: swappiness, Limits: limits } = resources ?? {}
  return {
    ...compact({
      image: container.Image.replace(/^(.+:[^/:@]+)@.*$/, '$1'),
      entrypoint: container.Command,
      command: container.Args,
      environment: environment(container, mask),
      ports: publicationsOf(spec).map(port),
      ...references,
      labels: userLabels(container.Labels),
      ...containerSettings(container),
      healthcheck: container.Healthcheck && healthcheck(container.Healthcheck),
      logging: compact({ driver: logging?.Name, options: logging?.Options }),
      memswap_limit:
        swap === undefined || swap < 0 ? swap : size(swap + (limits?.MemoryBytes ?? 0)),
    }),
    ...withoutUndefined({ init: container.Init, mem_swappiness: swappiness }),
    ...compact({ deploy: deploy(spec) }),
  }
}

/** Leaves out the keys whose values are unset, zero, false or empty. */
export function compact(section: Section): Section {
  return Object.fromEntries(Object.entries(section).filter(([, value]) => !isEmpty(value)))
}

export function userLabels(labels: Labels = {}): Labels {
  return Object.fromEntries(Object.entries(labels).filter(([key]) => !DERIVED_LABELS.has(key)))
}

export function size(bytes: number | undefined): string | undefined {
  if (!bytes) return undefined
  const [factor, unit] = SIZE_UNITS.find(([unitBytes]) => bytes % unitBytes === 0) ?? [1, '']
  return `${bytes / factor}${unit}`
}

function duration(ns: number | undefined): string | undefined {
  return ns === undefined ? undefined : formatGoDuration(ns)
}

export function variableName(variable: string): string {
  return variable.replace(/=[^]*/, '')
}

function environment({ Env = [] }: ContainerSpec, mask: string): Section {
  return Object.fromEntries(
    Env.map((variable) => [variableName(variable), variable.includes('=') ? mask : null]),
  )
}

function port(publication: Publication): string | Section {
  const { Name, PublishMode, TargetPort, PublishedPort, Protocol } = publication.port
  if (!Name && PublishMode !== 'host') return formatPublication(publication)
  return compact({
    name: Name,
    mode: PublishMode,
    host_ip: publication.address,
    target: TargetPort,
    published: PublishedPort,
    protocol: Protocol,
  })
}

function containerSettings(container: ContainerSpec): Section {
  const { Hosts = [], Ulimits = [], DNSConfig: dns } = container
  return {
    hostname: container.Hostname,
    working_dir: container.Dir,
    user: container.User,
    group_add: container.Groups,
    tty: container.TTY,
    stdin_open: container.OpenStdin,
    read_only: container.ReadOnly,
    stop_signal: container.StopSignal,
    stop_grace_period: duration(container.StopGracePeriod),
    cap_add: container.CapabilityAdd,
    cap_drop: container.CapabilityDrop,
    sysctls: container.Sysctls,
    oom_score_adj: container.OomScoreAdj,
    ulimits: Object.fromEntries(
      Ulimits.map(({ Name, Soft, Hard }) => [Name, { soft: Soft, hard: Hard }]),
    ),
    extra_hosts: Hosts.flatMap((line) => {
      const [address, ...names] = line.trim().split(/\s+/)
      return names.map((name) => `${name}:${address}`)
    }),
    dns: dns?.Nameservers,
    dns_search: dns?.Search,
    dns_opt: dns?.Options,
  }
}

function healthcheck(check: HealthcheckSpec): Section {
  return compact({
    test: check.Test,
    interval: duration(check.Interval),
    timeout: duration(check.Timeout),
    retries: check.Retries,
    start_period: duration(check.StartPeriod),
    start_interval: duration(check.StartInterval),
  })
}

function deploy(spec: ServiceSpec): Section {
  const { Resources: resources, RestartPolicy: restart, Placement: placement } = spec.TaskTemplate
  return {
    ...mode(spec),
    ...compact({
      labels: userLabels(spec.Labels),
      resources: compact({
        limits: amounts(resources?.Limits),
        reservations: amounts(resources?.Reservations),
      }),
      placement: compact({
        constraints: placement?.Constraints,
        preferences: placement?.Preferences?.map(({ Spread }) => ({
          spread: Spread?.SpreadDescriptor,
        })),
        max_replicas_per_node: placement?.MaxReplicas,
      }),
      restart_policy: restart && restartPolicy(restart),
      update_config: spec.UpdateConfig && updateConfig(spec.UpdateConfig),
      rollback_config: spec.RollbackConfig && updateConfig(spec.RollbackConfig),
      endpoint_mode: spec.EndpointSpec?.Mode === 'dnsrr' && 'dnsrr',
    }),
  }
}

function mode({ Mode = {}, Labels = {} }: ServiceSpec): Section {
  if (Mode.Global !== undefined) return { mode: 'global' }
  if (Mode.GlobalJob !== undefined) return { mode: 'global-job' }
  if (PER_SITE_LABEL in Labels) return Mode.ReplicatedJob ? { mode: 'replicated-job' } : {}
  if (Mode.ReplicatedJob === undefined) {
    return AUTOSCALE_LABEL in Labels
      ? {}
      : withoutUndefined({ replicas: Mode.Replicated?.Replicas })
  }
  const { MaxConcurrent: concurrent, TotalCompletions: total } = Mode.ReplicatedJob
  return { mode: 'replicated-job', ...(concurrent === total && { replicas: total }) }
}

function amounts({
  NanoCPUs = 0,
  MemoryBytes,
  Pids,
  GenericResources,
}: ResourceSpec = {}): Section {
  return compact({
    cpus: NanoCPUs / 1e9,
    memory: size(MemoryBytes),
    pids: Pids,
    generic_resources: GenericResources?.map(({ DiscreteResourceSpec: resource }) => ({
      discrete_resource_spec: { kind: resource?.Kind, value: resource?.Value },
    })),
  })
}

function restartPolicy(policy: NonNullable<TaskSpec['RestartPolicy']>): Section {
  return compact({
    condition: policy.Condition,
    delay: duration(policy.Delay),
    max_attempts: policy.MaxAttempts,
    window: duration(policy.Window),
  })
}

function updateConfig(config: UpdateConfig): Section {
  return {
    parallelism: config.Parallelism ?? 0,
    ...compact({
      delay: duration(config.Delay),
      failure_action: config.FailureAction,
      monitor: duration(config.Monitor),
      max_failure_ratio: config.MaxFailureRatio,
      order: config.Order,
    }),
  }
}
