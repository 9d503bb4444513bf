/**
 * The schema of a service spec as clients send it. It checks only types; the command in `control/`
 * validates names, ports and constraints. Source: Docker Engine API 1.50, `ServiceSpec`.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { containerSpec } from './container-spec-schema.ts'
import { decode } from '../../http/decode.ts'
import {
  anyCase,
  counter,
  driver,
  integer,
  labels,
  stringList,
  nonNegativeInt,
} from '../../http/schema-fields.ts'

const text = z.string()
const port = z.int().min(0).max(65_535)

const networks = z.array(
  z.looseObject({
    Target: text,
    Aliases: stringList.exactOptional(),
    DriverOpts: labels.exactOptional(),
  }),
)

/** A generic resource of a node: an amount, or one named item. */
const genericResource = z
  .looseObject({
    NamedResourceSpec: z.looseObject({ Kind: text, Value: text }).exactPartial(),
    DiscreteResourceSpec: z.looseObject({ Kind: text, Value: integer }).exactPartial(),
  })
  .exactPartial()

const SWAPPINESS_RANGE = "must be from 0 to 100, or -1 for the node's setting"

const resources = z
  .looseObject({
    Limits: z
      .looseObject({ NanoCPUs: nonNegativeInt, MemoryBytes: nonNegativeInt, Pids: z.int() })
      .exactPartial(),
    Reservations: z
      .looseObject({
        NanoCPUs: nonNegativeInt,
        MemoryBytes: nonNegativeInt,
        GenericResources: z.array(genericResource),
      })
      .exactPartial(),
    SwapBytes: z.int().min(-1, 'must be a number of bytes, or -1 for unlimited swap'),
    MemorySwappiness: z.int().min(-1, SWAPPINESS_RANGE).max(100, SWAPPINESS_RANGE),
  })
  .exactPartial()
  .refine(
    ({ Limits: limits, SwapBytes: swap = 0 }) => swap <= 0 || (limits?.MemoryBytes ?? 0) > 0,
    'memory swap provided, but no memory-limit was set',
  )

const restartPolicy = z
  .looseObject({
    Condition: z.enum(['none', 'on-failure', 'any']),
    Delay: nonNegativeInt,
    MaxAttempts: nonNegativeInt,
    Window: nonNegativeInt,
  })
  .exactPartial()

const placement = z
  .looseObject({
    Constraints: stringList,
    Preferences: z.array(
      z.looseObject({ Spread: z.looseObject({ SpreadDescriptor: text }) }).exactPartial(),
    ),
    MaxReplicas: nonNegativeInt,
    Platforms: z.array(z.looseObject({ Architecture: text, OS: text }).exactPartial()),
  })
  .exactPartial()

/** Docker spells these fields in lower case. */
const pluginSpec = z
  .looseObject({
    name: text,
    remote: text,
    privileges: z.array(
      z.looseObject({ name: text, description: text, value: stringList }).exactPartial(),
    ),
    disabled: z.boolean(),
    env: stringList,
  })
  .exactPartial()

const taskTemplate = z
  .looseObject({
    ContainerSpec: containerSpec,
    PluginSpec: pluginSpec,
    NetworkAttachmentSpec: z.looseObject({ ContainerID: text }).exactPartial(),
    Resources: resources,
    RestartPolicy: restartPolicy,
    Placement: placement,
    Networks: networks,
    LogDriver: driver,
    ForceUpdate: counter,
    Runtime: text,
  })
  .exactPartial()
  .extend({ ContainerSpec: containerSpec.prefault({}) })

const updateConfig = z
  .looseObject({
    Parallelism: nonNegativeInt,
    Delay: nonNegativeInt,
    FailureAction: z.enum(['pause', 'continue', 'rollback']),
    Monitor: nonNegativeInt,
    MaxFailureRatio: z.number().min(0).max(1),
    Order: z.enum(['stop-first', 'start-first']),
  })
  .exactPartial()

const mode = z
  .looseObject({
    Replicated: z.looseObject({ Replicas: nonNegativeInt }).exactPartial(),
    Global: z.looseObject({}),
    ReplicatedJob: z
      .looseObject({ MaxConcurrent: nonNegativeInt, TotalCompletions: nonNegativeInt })
      .exactPartial(),
    GlobalJob: z.looseObject({}),
  })
  .exactPartial()

const endpointSpec = z
  .looseObject({
    Mode: z.enum(['vip', 'dnsrr']),
    Ports: z.array(
      z.looseObject({
        Name: text.exactOptional(),
        Protocol: anyCase(['tcp', 'udp', 'sctp']).exactOptional(),
        TargetPort: port.default(0),
        PublishedPort: port.exactOptional(),
        PublishMode: anyCase(['ingress', 'host']).exactOptional(),
      }),
    ),
  })
  .exactPartial()

/** `POST /services/create` and `/services/{id}/update`. */
export const serviceSpec = z
  .looseObject({
    Name: text,
    Labels: labels,
    TaskTemplate: taskTemplate,
    Mode: mode,
    UpdateConfig: updateConfig,
    RollbackConfig: updateConfig,
    Networks: networks,
    EndpointSpec: endpointSpec,
  })
  .exactPartial()
  .extend({ Name: text.default(''), TaskTemplate: taskTemplate.prefault({}) })

/**
 * Decodes a service spec and makes its mode explicit. `replicas` is the count if it has none.
 * @throws INVALID_ARGUMENT
 */
export function decodeServiceSpec(body: unknown, replicas = 1): ServiceSpec {
  const spec = decode(serviceSpec, body)
  return { ...spec, Mode: explicitMode(spec.Mode ?? {}, replicas) }
}

/** Whether the spec states a number of replicas or completions. @throws INVALID_ARGUMENT */
export function hasReplicaCount(body: unknown): boolean {
  const { Replicated, ReplicatedJob } = decode(serviceSpec, body).Mode ?? {}
  return (Replicated?.Replicas ?? ReplicatedJob?.TotalCompletions) !== undefined
}

const MODES = ['Replicated', 'Global', 'ReplicatedJob', 'GlobalJob'] as const

/**
 * Fills in the default count if the mode or replica count is missing, because clients
 * refuse to show a spec without an explicit mode.
 * @throws INVALID_ARGUMENT with Docker's message if more than one mode is set
 */
function explicitMode(
  requested: NonNullable<ServiceSpec['Mode']>,
  replicas: number,
): NonNullable<ServiceSpec['Mode']> {
  const chosen = MODES.filter((name) => requested[name] !== undefined)
  if (chosen.length > 1) {
    throw new SwarmError('INVALID_ARGUMENT', 'must specify only one service mode')
  }
  if (chosen.length === 1 && requested.Replicated === undefined) return requested
  return { ...requested, Replicated: { Replicas: replicas, ...requested.Replicated } }
}
