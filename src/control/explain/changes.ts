/**
 * The changes that an explanation can suggest. Each one has a description, a command if there is
 * one, and its effect on a node or on the service, which is used to check the suggestion.
 */
import { VOLUMES_LABEL } from '../../store/specs/service-labels.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { WASM_RUNTIME } from '../../store/specs/wasm-tasks.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { NodeUsage, hostPortKeys } from '../plan/node-usage.ts'
import { withNode, withoutTasks, type NodeLoad } from './node-load.ts'
import type { Resource } from './resources.ts'

/** A change to one node, or a new node that resembles it. */
export type NodeChange = { readonly node: Node } & (
  | { readonly type: 'activate' | 'recover' | 'install-runtime' | 'enable-encryption' | 'add-node' }
  | { readonly type: 'add-runtime'; readonly name: string; readonly isBroken: boolean }
  | { readonly type: 'plug-in'; readonly path: string }
  | { readonly type: 'label'; readonly key: string; readonly value: string | undefined }
  | { readonly type: 'free'; readonly resource: Resource; readonly amount: number }
  | { readonly type: 'free-disk' }
  | { readonly type: 'free-port'; readonly port: string }
)

export type ServiceChange =
  | { readonly type: 'remove-constraint'; readonly expression: string }
  | { readonly type: 'reserve'; readonly resource: Resource; readonly amount: number }
  | { readonly type: 'max-replicas'; readonly amount: number }
  | { readonly type: 'add-platform'; readonly platform: Node['description']['platform'] }
  | { readonly type: 'unpin' }

export type Change = NodeChange | ServiceChange

export function isNodeChange(change: Change): change is NodeChange {
  return 'node' in change
}

export function isServiceChange(change: Change): change is ServiceChange {
  return !isNodeChange(change)
}

/** Describes the change as an instruction. */
export function changeText(change: Change): string {
  return isNodeChange(change) ? nodeChangeText(change) : serviceChangeText(change)
}

function nodeChangeText(change: NodeChange): string {
  const { hostname } = change.node.description
  switch (change.type) {
    case 'activate':
      return `make ${hostname} active`
    case 'recover':
      return `bring ${hostname} back online`
    case 'install-runtime':
      return `install crun and conmon on ${hostname}`
    case 'add-runtime':
      return addRuntimeText(change, hostname)
    case 'plug-in':
      return `plug in the device ${change.path} on ${hostname}`
    case 'enable-encryption':
      return `enable encrypted networks on ${hostname} (run 'skein doctor' there to see how)`
    case 'add-node':
      return `add a node with the same resources and labels as ${hostname}`
    case 'label':
      return change.value === undefined
        ? `remove the label ${change.key} from ${hostname}`
        : `set the label ${change.key}=${change.value} on ${hostname}`
    case 'free':
      return `free ${change.resource.text(change.amount)} on ${hostname}`
    case 'free-disk':
      return `free disk space on ${hostname} (run 'skein system df' there to see what uses it)`
    case 'free-port':
      return `free port ${portText(change.port)} on ${hostname}`
    default:
      return change satisfies never
  }
}

function addRuntimeText(
  change: Extract<NodeChange, { readonly type: 'add-runtime' }>,
  hostname: string,
): string {
  if (change.name === WASM_RUNTIME && !change.isBroken)
    return `install crun and conmon on ${hostname}`
  return change.isBroken
    ? `repair the runtime "${change.name}" on ${hostname}`
    : `add the runtime "${change.name}" on ${hostname} (see 'skein daemon --help')`
}

function serviceChangeText(change: ServiceChange): string {
  switch (change.type) {
    case 'remove-constraint':
      return `remove the constraint ${change.expression}`
    case 'reserve':
      return change.amount === 0
        ? `remove the ${change.resource.name} reservation`
        : `lower the reservation to ${change.resource.text(change.amount)}`
    case 'max-replicas':
      return `allow ${change.amount} replicas per node`
    case 'add-platform':
      return `use an image that also supports ${change.platform.os}/${change.platform.architecture}`
    case 'unpin':
      return 'let the service start without its data'
    default:
      return change satisfies never
  }
}

/** Converts a key of `hostPortKeys` to the usual notation: `8080/tcp`. */
export function portText(key: string): string {
  return key.split('/').toReversed().join('/')
}

/** Returns the arguments of `node update` or `service update` that make the change, if any do. */
export function changeFlags(change: Change): readonly string[] {
  switch (change.type) {
    case 'activate':
      return ['--availability', 'active']
    case 'label':
      return change.value === undefined
        ? ['--label-rm', change.key]
        : ['--label-add', `${change.key}=${change.value}`]
    case 'remove-constraint':
      return ['--constraint-rm', change.expression]
    case 'reserve':
      return change.resource.flag(change.amount)
    case 'max-replicas':
      return ['--replicas-max-per-node', String(change.amount)]
    case 'unpin':
      return ['--label-rm', VOLUMES_LABEL]
    default:
      return []
  }
}

/** Returns the load after the change. For `add-node`, that is the load of the new node. */
export function changedLoad(load: NodeLoad, change: NodeChange): NodeLoad {
  const node = changedNode(load.node, change)
  if (change.type === 'add-node') return { node, tasks: [], usage: new NodeUsage(node) }
  if (change.type !== 'free-port') return withNode(load, node)
  return withoutTasks(load, (task) => hostPortKeys(task).includes(change.port))
}

function changedNode(node: Node, change: NodeChange): Node {
  const { spec, description } = node
  const active = { ...spec, Availability: 'active' } as const
  const status = { state: 'ready', message: '' } as const
  switch (change.type) {
    case 'activate':
      return { ...node, spec: active }
    case 'recover':
      return { ...node, status }
    case 'install-runtime': {
      const executor = { name: 'crun+conmon', isolation: 'container', reason: '' }
      return { ...node, description: { ...description, executor } }
    }
    case 'add-runtime': {
      const others = (description.runtimes ?? []).filter(({ name }) => name !== change.name)
      const runtimes = [...others, { name: change.name, state: 'ready' } as const]
      return { ...node, description: { ...description, runtimes } }
    }
    case 'plug-in': {
      const devices = [...(description.devices ?? []), change.path]
      return { ...node, description: { ...description, devices } }
    }
    case 'enable-encryption':
      return { ...node, description: { ...description, encrypts: true } }
    case 'add-node': {
      const identity = {
        id: 'new',
        advertiseHost: '',
        description: { ...description, hostname: '' },
      }
      return { ...node, ...identity, spec: active, status }
    }
    case 'label':
      return withLabel(node, change)
    case 'free': {
      const resources = change.resource.withExtra(description.resources, change.amount)
      return { ...node, description: { ...description, resources } }
    }
    case 'free-disk':
      return { ...node, description: { ...description, isDiskFull: false } }
    case 'free-port':
      return node
    default:
      return change satisfies never
  }
}

function withLabel(
  node: Node,
  { key, value }: Extract<NodeChange, { readonly type: 'label' }>,
): Node {
  const { [key]: _previous, ...others } = node.spec.Labels ?? {}
  const Labels = value === undefined ? others : { ...others, [key]: value }
  return { ...node, spec: { ...node.spec, Labels } }
}

/** Returns the spec as it would be after the change. */
export function changedSpec(spec: ServiceSpec, change: ServiceChange): ServiceSpec {
  if (change.type !== 'unpin') {
    return { ...spec, TaskTemplate: changedTemplate(spec.TaskTemplate, change) }
  }
  const { [VOLUMES_LABEL]: _pin, ...Labels } = spec.Labels ?? {}
  return { ...spec, Labels }
}

function changedTemplate(
  template: TaskSpec,
  change: Exclude<ServiceChange, { readonly type: 'unpin' }>,
): TaskSpec {
  const { Placement: placement, Resources: resources } = template
  switch (change.type) {
    case 'remove-constraint': {
      const Constraints = (placement?.Constraints ?? []).filter(
        (text) => text !== change.expression,
      )
      return { ...template, Placement: { ...placement, Constraints } }
    }
    case 'reserve': {
      const Reservations = change.resource.withReservation(
        resources?.Reservations ?? {},
        change.amount,
      )
      return { ...template, Resources: { ...resources, Reservations } }
    }
    case 'max-replicas':
      return { ...template, Placement: { ...placement, MaxReplicas: change.amount } }
    case 'add-platform': {
      const { os: OS, architecture: Architecture } = change.platform
      const supported = placement?.Platforms ?? template.ImagePlatforms ?? []
      const Platforms = [...supported, { OS, Architecture }]
      return { ...template, Placement: { ...placement, Platforms } }
    }
    default:
      return change satisfies never
  }
}
