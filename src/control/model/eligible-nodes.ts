/** Finds the nodes that suit a template, by their platforms and its constraints. */
import { type Features, features } from '../../store/features.ts'
import type { FormatSource } from '../../store/format.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { platformsOf, selectsWasmImage } from '../../store/specs/wasm-tasks.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceOnNode } from './canaries.ts'
import { meetsPlacement } from './constraints.ts'
import { isUsable } from './node-condition.ts'

/** Whether the node should run a task of this global service. */
export function isEligible(store: FormatSource, service: Service, node: Node): boolean {
  return (
    isUsable(node) && suitsTemplate(store, serviceOnNode(service, node).spec.TaskTemplate, node)
  )
}

export function suitsTemplate(store: FormatSource, spec: TaskSpec, node: Node): boolean {
  return meetsPlacement(spec, node) && meetsPlatforms({ spec }, node, features(store))
}

/**
 * Whether the image supports the node's platform. Kernel and Go architecture names are both
 * accepted. WebAssembly runs on every platform.
 */
export function meetsPlatforms(
  task: Pick<Task, 'spec'>,
  node: Node,
  { compatiblePlatforms }: Features,
): boolean {
  const requested = platformsOf(task.spec)
  if (requested.length === 0 || selectsWasmImage(task.spec)) return true
  const { os, architecture } = node.description.platform
  const native = toGoArchitecture(architecture)
  const fallback = compatiblePlatforms ? ARCHITECTURES_32_BIT.get(native) : undefined
  return requested.some(({ OS = '', Architecture = '' }) => {
    const offered = toGoArchitecture(Architecture)
    return matchesOrEmpty(OS, os) && (matchesOrEmpty(offered, native) || offered === fallback)
  })
}

/** The 32-bit images that each kind of node can run (see `image/oci/platform.ts`). */
const ARCHITECTURES_32_BIT: ReadonlyMap<string, string> = new Map([
  ['amd64', '386'],
  ['i686', '386'],
  ['arm64', 'arm'],
  ['armv7l', 'arm'],
])

/** Maps kernel architecture names to Go's where they differ. */
const GO_NAMES: ReadonlyMap<string, string> = new Map([
  ['x86_64', 'amd64'],
  ['aarch64', 'arm64'],
])

function toGoArchitecture(architecture: string): string {
  return GO_NAMES.get(architecture) ?? architecture
}

function matchesOrEmpty(requested: string, actual: string): boolean {
  return requested === '' || requested.toLowerCase() === actual.toLowerCase()
}
