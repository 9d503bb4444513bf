/** Presents the runtimes of a node in `info` and `node inspect`. */
import { nodeRuntimes, runtimeNameFor } from '../../store/tables/node-runtimes.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'

/** Returns the names of the runtimes on which tasks can be scheduled. */
export function usableRuntimes(description: NodeDescription): string[] {
  const usable = nodeRuntimes(description).filter(({ state }) => state !== 'failed')
  return usable.map(({ name }) => name)
}

/** Returns the engine labels that list the runtimes, and say why any of them does not work. */
export function runtimeLabels(description: NodeDescription): Record<string, string> {
  if (description.runtimes === undefined) return {}
  const problems = description.runtimes.flatMap(({ name, problem }): [string, string][] =>
    problem === undefined ? [] : [[`skein.runtimes.problem.${name}`, problem]],
  )
  return {
    'skein.runtimes': usableRuntimes(description).join(','),
    'skein.runtimes.default': runtimeNameFor({}, description),
    ...Object.fromEntries(problems),
  }
}

/** Returns the engine labels that say whether the node remaps by default, or why it cannot. */
export function remapLabels({
  remapsByDefault,
  remapProblem,
}: NodeDescription): Record<string, string> {
  return {
    ...(remapsByDefault === true ? { 'skein.userns.default': 'remap' } : {}),
    ...(remapProblem === undefined ? {} : { 'skein.userns.problem': remapProblem }),
  }
}

/** Returns the entry of `DriverStatus`, if the node has more than its built-in runtime. */
export function runtimeStatus(description: NodeDescription): [string, string][] {
  if (description.runtimes === undefined) return []
  const defaultName = runtimeNameFor({}, description)
  const items = nodeRuntimes(description).map(({ name, state }) => {
    const notes = [
      ...(name === defaultName ? ['default'] : []),
      ...{ ready: [], untried: ['not tested yet'], failed: ['does not work'] }[state],
    ]
    return notes.length === 0 ? name : `${name} (${notes.join(', ')})`
  })
  return [['Runtimes', items.join(', ')]]
}

/** Explains which runtimes do not work. Undefined if all of them do. */
export function runtimeRestriction(description: NodeDescription): string | undefined {
  const runtimes = nodeRuntimes(description)
  const { defaultRuntime, remapsByDefault, remapProblem } = description
  if (defaultRuntime !== undefined && !runtimes.some(({ name }) => name === defaultRuntime)) {
    return `does not have its default runtime, "${defaultRuntime}"`
  }
  if (remapsByDefault === true && remapProblem !== undefined) {
    return `has --userns-remap, but cannot use user namespaces: ${remapProblem}`
  }
  const failures = runtimes.flatMap(({ name, problem }) =>
    problem === undefined ? [] : [`cannot run tasks with the runtime "${name}": ${problem}`],
  )
  return failures.length === 0 ? undefined : failures.join('; ')
}
