/** Says which part of a stack file exceeds a limit. The daemon knows only specs and requests. */
import { STEPS_BYTES_MAX, STEPS_MAX } from '../api/dry-run/step-limit.ts'
import type { Path } from '../compose/errors.ts'
import type { LoadedStack } from '../compose/load.ts'
import { FILE_KINDS } from '../control/commands/secret-commands.ts'
import { SPEC_BYTES_MAX, formatKb } from '../control/model/entry-size.ts'
import { JSON_VALUES_MAX, countValues } from '../http/request.ts'
import { packedLength } from '../store/message-pack.ts'
import type { StackPlan } from './plan.ts'
import type { Step } from './steps.ts'
import { at } from '../base/assert.ts'

/** A path that is relative to the step's, and the problem. */
type Finding = readonly [path: Path, message: string]

/** The method, path and query that accompany each spec. */
const STEP_OVERHEAD_BYTES = 256
/** @limit networks Services on a network with the default subnet. Each has a virtual address. */
const SERVICES_MAX = 253

const FILE_ADVICE = 'put the data into a config, a secret or a mounted file'
const PORT_ADVICE = 'publish a narrower range, or use the host network'

/** The keys that the daemon's own descriptions of a limit are about. */
const KEYS: readonly (readonly [RegExp, Path])[] = [
  [/in HealthConfig/, ['healthcheck']],
  [/replicas exceed the limit/, ['deploy', 'replicas']],
  [/constraint is too long/, ['deploy', 'placement', 'constraints']],
  [/label skein\.devices /, ['devices']],
]

/** Returns the key that a rejection is about, and its message in the file's terms. */
export function locateRejection(message: string): Finding {
  const [, path = []] = KEYS.find(([pattern]) => pattern.test(message)) ?? []
  return [
    path,
    message.replace(/^ContainerSpec: (\w+) in HealthConfig/, (_, key: string) =>
      key.replaceAll(/\B[A-Z]/g, '_$&').toLowerCase(),
    ),
  ]
}

/** Planning is slow for thousands of services, so this comes first. @throws INVALID_ARGUMENT */
export function assertObjectCount({ stack, errorAt }: LoadedStack): void {
  const count = Object.keys(stack.services).length
  if (count <= STEPS_MAX) return
  const problem = `there are ${count}, but a stack can have ${STEPS_MAX} objects`
  throw errorAt(['services'], `${problem}; split it into several stacks`)
}

/** Names the largest object of a stack that is too large to be sent. @throws INVALID_ARGUMENT */
export function assertStackSize({ steps, errorAt }: StackPlan): void {
  const specs = steps.map((step) => ('spec' in step ? step.spec : {}))
  const sizes = specs.map((spec) => Buffer.byteLength(JSON.stringify(spec)) + STEP_OVERHEAD_BYTES)
  const totalBytes = sizes.reduce((sum, size) => sum + size, 0)
  if (steps.length <= STEPS_MAX && totalBytes <= STEPS_BYTES_MAX) return
  const step = at(steps, sizes.indexOf(Math.max(...sizes)))
  const [path = [], own] = exceededLimit(step) ?? []
  const problem =
    steps.length > STEPS_MAX
      ? `the stack has ${steps.length} objects, but the limit is ${STEPS_MAX}`
      : `the stack exceeds ${STEPS_BYTES_MAX / 1024 ** 2} MiB, and this is its largest part`
  throw errorAt([...step.path, ...path], own ?? `${problem}; split it into several stacks`)
}

/** The services beyond a network's addresses would wait forever. */
export function crowdedNetworks({ steps, desired, errorAt }: StackPlan): Error[] {
  const services = steps.filter((step) => step.type === 'service')
  return desired.Networks.flatMap(({ Key, Name, Spec }) => {
    const members = services.filter(
      ({ spec }) =>
        spec.EndpointSpec?.Mode !== 'dnsrr' &&
        spec.TaskTemplate.Networks?.some(({ Target }) => Target === Name),
    )
    if (Spec?.Driver !== 'overlay' || Spec.IPAM?.Config?.length) return []
    if (members.length <= SERVICES_MAX || members.every(({ current }) => current)) return []
    const problem = `${members.length} services use it, but it has addresses for ${SERVICES_MAX}`
    const advice = 'move some to another network, or give them "deploy.endpoint_mode: dnsrr"'
    return errorAt(['networks', Key], `${problem}; ${advice}`)
  })
}

export function exceededLimit(step: Step): Finding | undefined {
  if (step.type === 'secrets' || step.type === 'configs') {
    const { noun, maxBytes } = FILE_KINDS[step.type]
    const sizeBytes = Buffer.byteLength(step.spec.Data, 'base64')
    if (sizeBytes < maxBytes && (sizeBytes > 0 || step.spec.Driver)) return undefined
    const rule = sizeBytes === 0 ? 'cannot be empty' : `must be below ${maxBytes / 1024} KiB`
    const problem = `it has ${Math.ceil(sizeBytes / 1024)} KiB, but a ${noun} ${rule}`
    return [[], `${problem}; mount the file under "volumes", or copy it into the image`]
  }
  if (step.type === 'network')
    return largestPart('network', step.spec, {
      labels: step.spec.Labels,
      driver_opts: step.spec.Options,
    })
  if (step.type !== 'service') return undefined
  const { Labels, EndpointSpec, TaskTemplate } = step.spec
  const { ContainerSpec: container } = TaskTemplate
  const variables = container.Env?.map((entry) => [entry.split('=', 1)[0], entry])
  return largestPart('service', step.spec, {
    environment: variables && Object.fromEntries(variables),
    ports: EndpointSpec?.Ports,
    labels: container.Labels,
    'deploy.labels': Labels,
    command: container.Args,
    entrypoint: container.Command,
    volumes: container.Mounts,
    extra_hosts: container.Hosts,
    secrets: container.Secrets,
    configs: container.Configs,
    security_opt: container.Privileges,
  })
}

/** `parts` are the sections of `spec` by their keys in the file. */
function largestPart(
  noun: string,
  spec: object,
  parts: Readonly<Record<string, object | undefined>>,
): Finding | undefined {
  const values = valueCount(spec)
  const share = Math.max(values / JSON_VALUES_MAX, packedLength(spec) / SPEC_BYTES_MAX)
  if (share <= 1) return undefined
  const [key, part = {}] = largest(parts, values > JSON_VALUES_MAX ? valueCount : packedLength)
  const [path, count] = [key.split('.'), Object.keys(part).length]
  const [name, value] = largest(part, packedLength)
  if (packedLength(value) < SPEC_BYTES_MAX / 100) {
    const room = Math.floor(count / share)
    const problem = `it has ${count} entries, but about ${room} fit in a ${noun}`
    return [path, `${problem}; ${key === 'ports' ? PORT_ADVICE : FILE_ADVICE}`]
  }
  const limit = `the limit for the whole ${noun} is ${formatKb(SPEC_BYTES_MAX)}`
  const problem = `it has ${formatKb(packedLength(value))}, and ${limit}`
  return [[...path, Array.isArray(part) ? Number(name) : name], `${problem}; ${FILE_ADVICE}`]
}

function valueCount(value: unknown): number {
  return countValues(value, Infinity)
}

function largest<T>(
  members: Readonly<Record<string, T>> | object,
  measure: (value: unknown) => number,
): [string, T | undefined] {
  const entries = Object.entries(members).map(([key, value]) => ({
    key,
    value,
    size: measure(value ?? null),
  }))
  const [first] = entries.toSorted((a, b) => b.size - a.size)
  return [first?.key ?? '', first?.value]
}
