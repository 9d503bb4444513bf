/** A node's own account of its volumes, which `GET /skein/nodes/{node}/volumes` returns. */
import * as z from 'zod'
import type { Volume } from '../../store/specs/local-volume.ts'
import type { ApiComponents } from '../components.ts'
import { isStoredLocally } from './volume-json.ts'

/** Time for measuring all of a node's volumes. Those that remain have no size. */
export const MEASURING_MS = 10_000

const nodeVolume = z.object({
  Name: z.string(),
  Labels: z.record(z.string(), z.string()),
  HasOptions: z.boolean().optional(),
  /** The names of the standalone containers that use it. */
  Containers: z.array(z.string()),
  /** The names of the services whose containers use it, including exited ones. */
  Services: z.array(z.string()),
  Copy: z.object({ NodeID: z.string(), CopiedAt: z.string() }).optional(),
  SizeBytes: z.number().optional(),
})

export const inventorySchema = z.object({
  Volumes: z.array(nodeVolume),
  /** The number of volumes that could not be measured in time. */
  Unmeasured: z.number(),
})

export type NodeVolumeJson = z.infer<typeof nodeVolume>
export type InventoryJson = z.infer<typeof inventorySchema>

/** Describes volumes of this node, without their sizes. */
export async function describeVolumes(
  { volumes, containers }: ApiComponents,
  listed: readonly Volume[],
): Promise<NodeVolumeJson[]> {
  const usersOf = await volumes.users()
  const byId = new Map(containers.list().map((container) => [container.id, container]))
  return listed.map((volume) => {
    const { name: Name, labels: Labels = {}, copy } = volume
    const users = usersOf(Name).flatMap((id) => byId.get(id) ?? [])
    // The tasks that an update has replaced still hold the volume.
    const services = users.flatMap(({ task, local }) =>
      local === undefined ? task.serviceName : [],
    )
    return {
      Name,
      Labels,
      ...(!isStoredLocally(volume) && { HasOptions: true }),
      Containers: users.flatMap(({ name, local }) => (local === undefined ? [] : name)),
      Services: [...new Set(services)],
      Copy: copy && { NodeID: copy.nodeId, CopiedAt: copy.copiedAt },
    }
  })
}

export async function takeInventory(
  components: ApiComponents,
  { withSizes, signal }: { readonly withSizes: boolean; readonly signal: AbortSignal },
): Promise<InventoryJson> {
  const listed = await components.volumes.list()
  const measurable = withSizes ? listed.filter(isStoredLocally) : []
  const deadline = AbortSignal.any([signal, AbortSignal.timeout(MEASURING_MS)])
  const sizes = new Map<string, number>()
  try {
    for (const volume of measurable) {
      sizes.set(volume.name, await components.volumes.sizeOf(volume, deadline))
    }
  } catch (error) {
    if (!deadline.aborted) throw error
  }
  const described = await describeVolumes(components, listed)
  return {
    Volumes: described.map((volume) => ({ ...volume, SizeBytes: sizes.get(volume.Name) })),
    Unmeasured: measurable.length - sizes.size,
  }
}
