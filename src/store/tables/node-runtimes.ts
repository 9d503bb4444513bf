/** Looks up the runtimes that a node has reported. */
import { ORDINARY_RUNTIMES } from '../specs/run-options.ts'
import type { TaskSpec } from '../specs/spec.ts'
import type { NodeDescription, RuntimeReport } from './nodes.ts'

/** Returns the runtime's part of an executor's name: `crun` for `crun+conmon`. */
export function builtinRuntimeName({ name }: { readonly name: string }): string {
  return name.split('+')[0] ?? name
}

/** Lists a node's runtimes, starting with the built-in one. */
export function nodeRuntimes({ executor, runtimes = [] }: NodeDescription): RuntimeReport[] {
  const { isolation, canReload = false } = executor
  const name = builtinRuntimeName(executor)
  const isListed = name !== 'none' && !runtimes.some((added) => added.name === name)
  return [
    ...(isListed ? [{ name, state: 'ready', isolation, canReload } as const] : []),
    ...runtimes,
  ]
}

/** The names of a node's runtimes. */
interface RuntimeNames {
  readonly defaultName: string
  offers(name: string): boolean
}

/**
 * Returns the name of the runtime that runs a task. If the task asks for an ordinary container by a
 * name that the node lacks, it gets the default runtime, provided that this is an ordinary one too.
 * It therefore never ends up as a plain process, or outside the node's default sandbox.
 */
export function resolveRuntimeName(
  { RunOptions: options }: Pick<TaskSpec, 'RunOptions'>,
  node: RuntimeNames,
): string {
  const { defaultName } = node
  const name = options?.runtime ?? defaultName
  if (name === defaultName || !ORDINARY_RUNTIMES.includes(name) || node.offers(name)) return name
  return [...ORDINARY_RUNTIMES, 'containerd'].includes(defaultName) ? defaultName : name
}

/** Returns the name of the runtime that would run a task on the node. */
export function runtimeNameFor(
  spec: Pick<TaskSpec, 'RunOptions'>,
  description: NodeDescription,
): string {
  return resolveRuntimeName(spec, {
    defaultName: description.defaultRuntime ?? builtinRuntimeName(description.executor),
    offers: (name) => nodeRuntimes(description).some((runtime) => runtime.name === name),
  })
}

/** Returns the runtime that would run a task on the node, or undefined if the node lacks it. */
export function runtimeFor(
  spec: Pick<TaskSpec, 'RunOptions'>,
  description: NodeDescription,
): RuntimeReport | undefined {
  const name = runtimeNameFor(spec, description)
  return nodeRuntimes(description).find((runtime) => runtime.name === name)
}

/** Whether the task leaves the choice of a runtime to the node, and so does its operator. */
export function usesBuiltinByDefault(
  { RunOptions: options }: Pick<TaskSpec, 'RunOptions'>,
  { defaultRuntime }: NodeDescription,
): boolean {
  return options?.runtime === undefined && defaultRuntime === undefined
}

/** Whether the task would run with one of the runtimes besides the built-in one. */
export function usesAddedRuntime(
  spec: Pick<TaskSpec, 'RunOptions'>,
  description: NodeDescription,
): boolean {
  const name = runtimeNameFor(spec, description)
  return description.runtimes?.some((runtime) => runtime.name === name) === true
}
