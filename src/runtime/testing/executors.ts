/** The executors of this machine, chosen as a daemon does. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import type { MissingPrerequisite } from '../../base/testing/needs.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import { chooseExecutor } from '../choose-executor.ts'
import type { ChooseOptions } from '../choose-executor.ts'
import type { Executor } from '../executor.ts'

export const COMPONENTS = {
  clock: systemClock,
  random: systemRandom,
  log: silentLogger,
  copyLayers,
}

/** The best executor for a node of no swarm, the weakest isolation allowed. */
export function executorHere(
  options: Pick<ChooseOptions, 'dataDirectory' | 'wanted'>,
  nodeId = '',
): Promise<Executor> {
  const swarm = { nodeId: () => nodeId, addressPools: () => [] }
  return chooseExecutor(COMPONENTS, { ...options, swarm, isolation: 'copy' })
}

/** Why there are no containers, which have a network of their own; undefined when there are. */
export function lackOfContainers({
  hasNetwork,
  reason,
}: Executor): MissingPrerequisite | undefined {
  return hasNetwork ? undefined : { need: 'containers', reason }
}

/** The same for who needs no executor. */
export async function findLackOfContainers(): Promise<MissingPrerequisite | undefined> {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-executor-'))
  try {
    const executor = await executorHere({ dataDirectory })
    await executor.dispose()
    return lackOfContainers(executor)
  } finally {
    await rm(dataDirectory, { recursive: true })
  }
}
