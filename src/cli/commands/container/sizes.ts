/** Measures containers, for `--size`. */
import { Semaphore } from '../../../base/semaphore.ts'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import type { ApiClient } from '../../../client/connection.ts'
import { sizeText } from '../../output/human.ts'
import type { Row } from '../../output/table.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { ContainerDetailsJson } from '../../../api/containers/container-json.ts'

/** Inspects a container on any node, with its sizes. Older releases do not report them. */
export async function measureContainer(
  client: ApiClient,
  reference: string,
): Promise<ContainerDetailsJson> {
  return await new SwarmApi(client).container(reference, { size: '1' })
}

/** Maximum number of containers that are measured concurrently. */
const CONCURRENT_MEASUREMENTS_MAX = 4

/** Adds the column `Size` to a list of containers, which may be on any node. */
export function withSizes(client: ApiClient, rows: readonly Row[]): Promise<Row[]> {
  const slots = new Semaphore(CONCURRENT_MEASUREMENTS_MAX)
  const { signal } = new AbortController()
  return Promise.all(
    rows.map(async (row) => {
      return { ...row, Size: await slots.run(signal, () => formatSizes(client, String(row['ID']))) }
    }),
  )
}

async function formatSizes(client: ApiClient, id: string): Promise<string> {
  // The task has no container, or its node cannot be reached.
  const sizes = await measureContainer(client, id).catch(ignoreStatus(404, 501, 503))
  const { SizeRw: written, SizeRootFs: total = 0 } = sizes ?? {}
  return written === undefined ? 'N/A' : `${sizeText(written)} (virtual ${sizeText(total)})`
}
