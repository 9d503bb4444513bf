/** Measures containers, for `--size`. */
import type { ApiClient } from '../../client/connection.ts'

/** The sizes of a container in bytes: the files that it wrote, and those plus its image. */
interface ContainerSizes {
  readonly SizeRw?: number
  readonly SizeRootFs?: number
}

/** Inspects a container on any node, with its sizes. Older releases do not report them. */
export async function measureContainer(
  client: ApiClient,
  reference: string,
): Promise<ContainerSizes> {
  const path = `/containers/${encodeURIComponent(reference)}/json`
  return (await client.get(path, { size: '1' })) as ContainerSizes
}
