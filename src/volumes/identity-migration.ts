/**
 * Chooses the identity of a volume that was made without one. Release 0.3.0 recorded only the node
 * that a copy came from, so the original and its copies each derive the same ID from that node and
 * the name. Any other volume gets a random ID, and so never replaces another.
 */
import { lstat, stat } from 'node:fs/promises'
import { ignoreErrno } from '../base/errors.ts'
import { identifierFrom, newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { isExternalVolume, type Volume } from '../store/specs/local-volume.ts'
import { firstVersion, type VolumeVersion } from '../store/specs/volume-version.ts'
import type { CopyState } from './copy-state.ts'
import type { Identity } from './identity-file.ts'
import type { IdentitySwarm } from './volume-identities.ts'

interface Components {
  readonly random: Random
  readonly copies: CopyState
  readonly swarm: IdentitySwarm | undefined
}

export async function firstIdentity(components: Components, volume: Volume): Promise<Identity> {
  const { random, copies, swarm } = components
  const { name } = volume
  const former = swarm?.formerUse(name)
  const marker = await copies.marker(name)
  if (marker !== undefined) {
    return {
      version: { ...derivedVersion(marker.nodeId, name), generation: 0 },
      state: former?.state === 'leftover' ? 'leftover' : 'copy',
      otherNodeId: marker.nodeId,
      takenMs: former?.takenMs ?? Math.max(0, Date.parse(marker.copiedAt)),
    }
  }
  if (swarm !== undefined && (await wasScanned(volume, copies.path(name, 'scan'))))
    return { version: derivedVersion(swarm.nodeId, name), state: 'live' }
  const state = former?.state === 'live' ? 'live' : 'changed'
  return { version: firstVersion(newIdentifier(random)), state }
}

function derivedVersion(nodeId: string, name: string): VolumeVersion {
  return firstVersion(identifierFrom('copied volume', `${nodeId} ${name}`))
}

/**
 * Whether the volume still has one of the files that its last copy read. An inode number is not
 * enough, because a file system gives it to the next new file.
 */
async function wasScanned(volume: Volume, scanFile: string): Promise<boolean> {
  const { loadScannedStamps } = await import('./scanning/scan-file.ts')
  const stamps = await loadScannedStamps(scanFile)
  if (stamps.size === 0 || isExternalVolume(volume.options)) return false
  const { mtimeNs: scannedNs } = await stat(scanFile, { bigint: true })
  const { listTree, stampOf } = await import('./scanning/tree-listing.ts')
  let isFound = false
  await listTree(volume.mountpoint, {
    async segmentsOf(file, { directory }) {
      const inode = String(file.ino)
      if (isFound || !stamps.has(inode)) return []
      const stats = await lstat(directory.at(file.name), { bigint: true }).catch(
        ignoreErrno('ENOENT'),
      )
      const bornNs = stats?.ino === file.ino ? stats.birthtimeNs : 0n
      isFound = (bornNs > 0n && bornNs <= scannedNs) || stamps.get(inode) === stampOf(file)
      return []
    },
  })
  return isFound
}
