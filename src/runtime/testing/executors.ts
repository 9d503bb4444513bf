/** Test helpers that choose an executor for this machine the way a daemon does. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import type { MissingPrerequisite } from '../../base/testing/needs.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import { chooseExecutor, type ChooseOptions } from '../choose-executor.ts'
import type { RuntimeOptions } from '../classes/runtime-definition.ts'
import type { Runtimes } from '../classes/runtimes.ts'
import type { Executor } from '../executor.ts'
import { withBuiltin } from '../open-runtimes.ts'

export const COMPONENTS = {
  clock: systemClock,
  random: systemRandom,
  log: silentLogger,
  copyLayers,
}

/** Chooses the best executor for a node outside a swarm, allowing the weakest isolation. */
export function chooseTestExecutor(
  options: Pick<ChooseOptions, 'dataDirectory' | 'kind'>,
  nodeId = '',
): Promise<Executor> {
  const swarm = { nodeId: () => nodeId, addressPools: () => [] }
  return chooseExecutor(COMPONENTS, { ...options, swarm, isolation: 'copy' })
}

/** Returns the runtimes of a node whose built-in executor is `executor`. */
export function runtimesOf(
  executor: Executor,
  dataDirectory: string,
  runtimes?: RuntimeOptions,
): Runtimes {
  const swarm = { nodeId: () => '', addressPools: () => [] }
  return withBuiltin(COMPONENTS, { dataDirectory, swarm, runtimes }, () => executor)
}

/**
 * Returns why the executor cannot run containers with their own network, or undefined if it can.
 */
export function missingContainerSupport({
  hasNetwork,
  reason,
}: Executor): MissingPrerequisite | undefined {
  return hasNetwork ? undefined : { need: 'containers', reason }
}

/** Like {@link missingContainerSupport}, for tests that do not need the executor itself. */
export async function findMissingContainerSupport(): Promise<MissingPrerequisite | undefined> {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-executor-'))
  try {
    const executor = await chooseTestExecutor({ dataDirectory })
    await executor.dispose()
    return missingContainerSupport(executor)
  } finally {
    await rm(dataDirectory, { recursive: true })
  }
}
