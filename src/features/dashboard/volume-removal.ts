/**
 * Decides which volumes the dashboard may remove. It is stricter than `skein volume rm`, which only
 * refuses a volume that a container or an update is using.
 */
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { nameList } from '../../base/wording.ts'

/** Explains why the volume must stay, if it must. `all` are the volumes of the whole swarm. */
export function removalObstacle(
  { Name, Node, Presence, Users, Role, CopyOf }: ListedVolumeJson,
  all: readonly ListedVolumeJson[],
): string | undefined {
  if (Presence === 'unknown')
    return `${Node} has not listed its volumes. Try again when it is back.`
  if (Presence === 'missing') return `${Node} does not have this volume.`
  if (Users.length > 0) return `This volume is used by ${nameList(Users)}.`
  const namesakes = all.filter((other) => other.Name === Name)
  const absent = namesakes.find((other) => other.Role === 'live' && other.Presence !== 'present')
  const hasOriginal = namesakes.some(
    (other) => other.NodeID === CopyOf && other.Presence === 'present',
  )
  if (absent === undefined && (Role !== 'copy' || hasOriginal)) return undefined
  const original = absent === undefined ? 'its original' : `the volume on ${absent.Node}`
  return (
    `This may be the only data that is left, because ${original} is not available. ` +
    'To remove it anyway, use skein volume rm.'
  )
}
