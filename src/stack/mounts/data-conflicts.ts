/** Finds the edits to a Compose file that would endanger a deployed service's data. */
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { VolumeListJson } from '../../api/volumes/location-json.ts'
import { indentedMessage } from '../../base/printable.ts'
import { archiveOf } from '../../store/specs/compose-mounts.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { dataMounts, mountOf, transferCommands, type DataMount } from './data-transfer.ts'

/** A data folder's volume is named after its path, so moving the folder does not move the data. */
export async function replacedVolumes(
  listVolumes: () => Promise<VolumeListJson>,
  next: ServiceSpec,
  current: ServiceSpec,
): Promise<string[]> {
  const { Mounts: mounts = [] } = next.TaskTemplate.ContainerSpec
  const problems: string[] = []
  for (const old of writtenVolumes(current)) {
    const mount = mounts.find(({ Target }) => Target === old.Target)
    if (!mount?.Source || mounts.some(({ Source }) => Source === old.Source)) continue
    if ((archiveOf(old) ?? archiveOf(mount)) === undefined) continue
    if (isEmptyVolume(await listVolumes(), mountOf(current, old.Source ?? ''))) continue
    problems.push(
      `the data at ${old.Target} is in volume ${old.Source}, which the new source would replace. ` +
        'To keep it, restore the earlier source or mount that volume as an external one. To start ' +
        `without it, first run: skein service rm ${next.Name}${copyAdvice(next, current, old.Target)}`,
    )
  }
  return problems
}

/** Whether every node has answered, and none has or should have any data in a mount's volume. */
export function isEmptyVolume({ Volumes, Warnings }: VolumeListJson, mount?: DataMount): boolean {
  if (mount?.type !== 'volume' || !mount.isWhole || Warnings.length > 0) return false
  return Volumes.every(({ Name, SizeBytes }) => Name !== mount.source || SizeBytes === 0)
}

function copyAdvice(next: ServiceSpec, spec: ServiceSpec, path: string): string {
  const [from, to] = [spec, next].map((each) =>
    dataMounts(each).find(({ target }) => target === path),
  )
  if (!from?.isWhole || !to?.isWhole) return ''
  const commands = transferCommands({ from, to, nodes: [], users: [{ spec, next }] })
  return indentedMessage(
    ['', 'To carry the data over, run these commands and deploy again:', ...commands].join('\n'),
  )
}

/** After a rename, the old and the new service would both write to the same files. */
export function rivalWriters(created: ServiceSpec, leftovers: readonly ServiceJson[]): string[] {
  const names = new Set(writtenVolumes(created).map(({ Source }) => Source))
  return leftovers.flatMap(({ Spec: spec }) => {
    const shared = writtenVolumes(spec).find(({ Source }) => names.has(Source))
    if (shared === undefined) return []
    return (
      `service ${spec.Name} is no longer in the file, but still writes to volume ` +
      `${shared.Source}; add --prune to remove it, or put it back in the file`
    )
  })
}

function writtenVolumes({ TaskTemplate }: ServiceSpec): MountSpec[] {
  const { Mounts: mounts = [] } = TaskTemplate.ContainerSpec
  return mounts.filter(({ Type, Source, ReadOnly }) => Type === 'volume' && Source && !ReadOnly)
}
