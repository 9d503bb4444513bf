/**
 * What Go's templates can name in a task: in its hostname, environment and mounts, and in secrets
 * and configs that say `Templating: golang`.
 * Source: Docker docs, "Create services using templates"; swarmkit `template/context.go`.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { TemplateFunction } from '../../formats/go-template/evaluator.ts'
import { expandGoTemplate } from '../../formats/go-template/template.ts'
import { TemplateError, toByteString, fromByteString } from '../../formats/go-template/value.ts'
import type { Value } from '../../formats/go-template/value.ts'
import { withoutPasswords } from './local-volume.ts'
import type { Labels, MountSpec } from './spec.ts'
import type { Node } from '../tables/nodes.ts'
import type { Service } from '../tables/services.ts'
import type { Task } from '../tables/tasks.ts'

/** What a template can name. */
export interface TemplateValues {
  readonly service: { readonly id: string; readonly name: string; readonly labels: Labels }
  readonly node: {
    readonly id: string
    readonly hostname: string
    readonly os: string
    readonly architecture: string
  }
  readonly task: { readonly id: string; readonly name: string; readonly slot: string }
}

/** The values of a task's templates. */
export function templateValues(inputs: {
  readonly task: Pick<Task, 'id' | 'serviceId' | 'serviceName' | 'slot' | 'nodeId'>
  readonly node: Node | undefined
  readonly service: Service | undefined
}): TemplateValues {
  const { task, node, service } = inputs
  // As in Docker a task of a global service is known by its node.
  const slot = task.slot === 0 ? task.nodeId : String(task.slot)
  return {
    service: {
      id: task.serviceId,
      name: task.serviceName,
      labels: service?.spec.Labels ?? {},
    },
    node: {
      id: task.nodeId,
      hostname: node?.description.hostname ?? '',
      os: node?.description.platform.os ?? '',
      architecture: node?.description.platform.architecture ?? '',
    },
    task: { id: task.id, name: `${task.serviceName}.${slot}.${task.id}`, slot },
  }
}

/** What swarmkit adds to Go's functions: `join SEPARATOR TEXT…`. */
const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map([
  ['join', { arity: [1, 1_000], call: (separator, ...texts) => joined(separator, texts) }],
])

/** Fills in a string. With `isSecret`, errors do not quote it. @throws INVALID_ARGUMENT */
export function expandTemplate(
  text: string,
  values: TemplateValues,
  { isSecret = false } = {},
): string {
  if (!text.includes('{{')) return text
  const world = { data: dataOf(values), functions: FUNCTIONS, isSecret }
  return fromByteString(expandGoTemplate(toByteString(text), world))
}

/** Fills in `NAME=value`. Errors name the variable but not its value. @throws INVALID_ARGUMENT */
export function expandVariable(entry: string, values: TemplateValues): string {
  try {
    return expandTemplate(entry, values, { isSecret: true })
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw new SwarmError(error.code, `variable ${entry.split('=', 1)[0]}: ${error.message}`)
  }
}

/** Fills in what a mount may have templates in. @throws INVALID_ARGUMENT */
export function expandMount(mount: MountSpec, values: TemplateValues): MountSpec {
  const expand = (text: string): string =>
    expandTemplate(text, values, { isSecret: withoutPasswords(text) !== text })
  const { Source, VolumeOptions: options } = mount
  const Target = expand(mount.Target)
  const place = Source === undefined ? { Target } : { Target, Source: expand(Source) }
  if (options === undefined) return { ...mount, ...place }
  const VolumeOptions = expandTexts(options, expand) as MountSpec['VolumeOptions'] & object
  return { ...mount, ...place, VolumeOptions }
}

/** Every text in a plain value, but for the names of its members. */
function expandTexts(value: unknown, expand: (text: string) => string): unknown {
  if (typeof value === 'string') return expand(value)
  if (Array.isArray(value)) return value.map((item) => expandTexts(item, expand))
  if (typeof value !== 'object' || value === null) return value
  const members = Object.entries(value).map(([name, item]) => [name, expandTexts(item, expand)])
  return Object.fromEntries(members) as unknown
}

/** What the content of a secret or config can ask for besides. */
interface ContentWorld {
  /** The content is a secret itself: errors do not quote it. */
  readonly isSecret: boolean
  /** The task's, `NAME=value`. */
  readonly environment: readonly string[]
  /** By its target, as the service's spec names it. @throws TemplateError */
  readonly secret: (target: string) => Uint8Array
  readonly config: (target: string) => Uint8Array
}

/** Fills in the content of a secret or config. @throws INVALID_ARGUMENT */
export function expandContent(
  content: Uint8Array,
  values: TemplateValues,
  { isSecret, environment, secret, config }: ContentWorld,
): Uint8Array {
  const variable = (name: string): string => {
    const entry = environment.find((one) => one.startsWith(`${name}=`)) ?? ''
    return toByteString(entry.slice(name.length + 1))
  }
  const functions = new Map([
    ...FUNCTIONS,
    ['env', asked(variable)],
    ['secret', asked((target) => latinOf(secret(target)))],
    ['config', asked((target) => latinOf(config(target)))],
  ])
  const text = expandGoTemplate(latinOf(content), { data: dataOf(values), functions, isSecret })
  return new Uint8Array(Buffer.from(text, 'latin1'))
}

function joined(separator: Value, texts: readonly Value[]): string {
  if (isText(separator) && texts.every(isText)) return texts.join(separator)
  throw new TemplateError('join takes texts')
}

function isText(value: Value): value is string {
  return typeof value === 'string'
}

/** A function of one text. */
function asked(answer: (name: string) => string): TemplateFunction {
  return { arity: [1, 1], call: (name) => answer(isText(name) ? fromByteString(name) : '') }
}

function latinOf(content: Uint8Array): string {
  return Buffer.from(content).toString('latin1')
}

function dataOf({ service, node, task }: TemplateValues): Value {
  const labels = Object.entries(service.labels).map(([name, value]): [string, string] => {
    return [toByteString(name), toByteString(value)]
  })
  return {
    Service: { ID: service.id, Name: toByteString(service.name), Labels: new Map(labels) },
    Node: {
      ID: node.id,
      Hostname: toByteString(node.hostname),
      Platform: { Architecture: node.architecture, OS: node.os },
    },
    Task: { ID: task.id, Name: toByteString(task.name), Slot: task.slot },
  }
}
