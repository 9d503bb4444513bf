/**
 * Expands Go templates for a task: in its hostname, environment and mounts, and in secrets and
 * configs with `Templating: golang`. Sources: Docker docs, "Create services using templates";
 * swarmkit `template/context.go`.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { TemplateFunction } from '../../formats/go-template/evaluator.ts'
import { expandGoTemplate, type TemplateContext } from '../../formats/go-template/template.ts'
import { TemplateError, toByteString, fromByteString } from '../../formats/go-template/value.ts'
import type { Value } from '../../formats/go-template/value.ts'
import { withoutPasswords } from './local-volume.ts'
import { nodeLabelContext, type FieldKind, type NodeLabelSource } from './node-label-templates.ts'
import type { Labels, MountSpec } from './spec.ts'
import type { Node } from '../tables/nodes.ts'
import type { Service } from '../tables/services.ts'
import type { Task } from '../tables/tasks.ts'

/** The values that a template can reference. */
export interface TemplateValues {
  readonly service: { readonly id: string; readonly name: string; readonly labels: Labels }
  readonly node: {
    readonly id: string
    readonly hostname: string
    readonly os: string
    readonly architecture: string
  }
  readonly task: { readonly id: string; readonly name: string; readonly slot: string }
  /** If undefined, templates cannot read node labels, as in older releases. */
  readonly nodeLabels?: NodeLabelSource | undefined
}

/** Collects the template values of a task. */
export function templateValues(inputs: {
  readonly task: Pick<Task, 'id' | 'serviceId' | 'serviceName' | 'slot' | 'nodeId' | 'nodeLabels'>
  readonly node: Node | undefined
  readonly service: Pick<Service, 'spec'> | undefined
}): TemplateValues {
  const { task, node, service } = inputs
  // As in Docker, a global service's task is identified by its node.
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
    nodeLabels: { labels: task.nodeLabels ?? node?.spec.Labels ?? {} },
  }
}

/** The function that SwarmKit adds to Go's built-ins: `join SEPARATOR TEXT…`. */
const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map([
  ['join', { arity: [1, 1_000], call: (separator, ...items) => joinStrings(separator, items) }],
])

/**
 * Expands the templates in `text`, which by default is a host name or a field of a mount. If
 * `isSecret` is set, error messages do not quote the text.
 * @throws INVALID_ARGUMENT
 */
export function expandTemplate(
  text: string,
  values: TemplateValues,
  {
    isSecret = false,
    kind = 'name',
  }: { readonly isSecret?: boolean; readonly kind?: FieldKind } = {},
): string {
  if (!text.includes('{{')) return text
  const context = { ...buildContext(values, kind), isSecret }
  return fromByteString(expandGoTemplate(toByteString(text), context))
}

/** Expands `NAME=value`. Errors name the variable but not its value. @throws INVALID_ARGUMENT */
export function expandVariable(entry: string, values: TemplateValues): string {
  try {
    return expandTemplate(entry, values, { isSecret: true, kind: 'text' })
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw new SwarmError(error.code, `variable ${entry.split('=', 1)[0]}: ${error.message}`)
  }
}

/** Expands the fields of a mount that may contain templates. @throws INVALID_ARGUMENT */
export function expandMount(mount: MountSpec, values: TemplateValues): MountSpec {
  return mapMountTemplates(mount, (text) =>
    expandTemplate(text, values, { isSecret: withoutPasswords(text) !== text }),
  )
}

/** Returns the template that expands to `text`. */
export function escapeTemplate(text: string): string {
  return text.replaceAll('{{', '{{"{{"}}')
}

/** Applies `expand` to each field of a mount that is a template. */
export function mapMountTemplates(mount: MountSpec, expand: (text: string) => string): MountSpec {
  const { Source, VolumeOptions: options } = mount
  const Target = expand(mount.Target)
  const paths = Source === undefined ? { Target } : { Target, Source: expand(Source) }
  if (options === undefined) return { ...mount, ...paths }
  const VolumeOptions = expandStrings(options, expand) as MountSpec['VolumeOptions'] & object
  return { ...mount, ...paths, VolumeOptions }
}

/** Expands every string in a plain value, except for object keys. */
function expandStrings(value: unknown, expand: (text: string) => string): unknown {
  if (typeof value === 'string') return expand(value)
  if (Array.isArray(value)) return value.map((item) => expandStrings(item, expand))
  if (typeof value !== 'object' || value === null) return value
  const entries = Object.entries(value).map(([name, item]) => [name, expandStrings(item, expand)])
  return Object.fromEntries(entries) as unknown
}

/** The additional data that the content of a secret or config can reference. */
interface ContentContext {
  /** Whether the content is itself a secret, so that errors must not quote it. */
  readonly isSecret: boolean
  /** The task's environment, as `NAME=value`. */
  readonly environment: readonly string[]
  /** Looks up content by its target in the service's spec. @throws TemplateError */
  readonly secret: (target: string) => Uint8Array
  readonly config: (target: string) => Uint8Array
}

/** Expands the content of a secret or config. @throws INVALID_ARGUMENT */
export function expandContent(
  content: Uint8Array,
  values: TemplateValues,
  { isSecret, environment, secret, config }: ContentContext,
): Uint8Array {
  const lookUpVariable = (name: string): string => {
    const entry = environment.find((candidate) => candidate.startsWith(`${name}=`)) ?? ''
    return toByteString(entry.slice(name.length + 1))
  }
  const context = buildContext(values, 'text')
  const functions = new Map([
    ...(context.functions ?? []),
    ['env', unaryFunction(lookUpVariable)],
    ['secret', unaryFunction((target) => toLatin1(secret(target)))],
    ['config', unaryFunction((target) => toLatin1(config(target)))],
  ])
  const text = expandGoTemplate(toLatin1(content), { ...context, functions, isSecret })
  return new Uint8Array(Buffer.from(text, 'latin1'))
}

function joinStrings(separator: Value, items: readonly Value[]): string {
  if (isString(separator) && items.every(isString)) return items.join(separator)
  throw new TemplateError('the arguments of join must be strings')
}

function isString(value: Value): value is string {
  return typeof value === 'string'
}

/** Wraps `lookup` as a template function with one string argument. */
function unaryFunction(lookup: (name: string) => string): TemplateFunction {
  return { arity: [1, 1], call: (name) => lookup(isString(name) ? fromByteString(name) : '') }
}

function toLatin1(content: Uint8Array): string {
  return Buffer.from(content).toString('latin1')
}

function buildContext(values: TemplateValues, kind: FieldKind): TemplateContext {
  if (values.nodeLabels === undefined) return { data: toTemplateData(values), functions: FUNCTIONS }
  const { map, functions, missing } = nodeLabelContext(values.nodeLabels, kind)
  const data = toTemplateData(values, map)
  return { data, functions: new Map([...FUNCTIONS, ...functions]), missing }
}

function toTemplateData({ service, node, task }: TemplateValues, nodeLabels?: Value): Value {
  const labels = Object.entries(service.labels).map(([name, value]): [string, string] => {
    return [toByteString(name), toByteString(value)]
  })
  return {
    Service: { ID: service.id, Name: toByteString(service.name), Labels: new Map(labels) },
    Node: {
      ID: node.id,
      Hostname: toByteString(node.hostname),
      Platform: { Architecture: node.architecture, OS: node.os },
      ...(nodeLabels !== undefined && { Labels: nodeLabels }),
    },
    Task: { ID: task.id, Name: toByteString(task.name), Slot: task.slot },
  }
}
