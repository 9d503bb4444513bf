/** Chooses the runtime of a standalone container when it is created. */
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import { ORDINARY_RUNTIMES } from '../../store/specs/run-options.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { builtinRuntimeName } from '../../store/tables/node-runtimes.ts'

/**
 * Returns the spec with the runtime that the container will always use. A container on the built-in
 * default names none, so that it still starts if runc replaces crun.
 * @throws INVALID_ARGUMENT if the node has no such runtime, UNAVAILABLE if it does not work
 */
export async function withRuntime(runtimes: Runtimes, spec: TaskSpec): Promise<TaskSpec> {
  const { RunOptions: { runtime: requested = runtimes.defaultName, ...others } = {}, ...rest } =
    spec
  const builtinName = builtinRuntimeName(runtimes.builtin)
  const isAlias = [...ORDINARY_RUNTIMES, runtimes.builtin.name].includes(requested)
  const runtime = isAlias && !runtimes.offers(requested) ? builtinName : requested
  await runtimes.select({ RunOptions: { runtime } })
  const isImplied = runtime === builtinName && runtime === runtimes.defaultName
  const RunOptions = isImplied ? others : { ...others, runtime }
  return Object.keys(RunOptions).length === 0 ? rest : { ...rest, RunOptions }
}
