/**
 * Remembers which content the last deployment gave a secret or config. This tells a file that has
 * been edited, which is deployed, from an unchanged one, which must not undo a later rotation.
 */
import { createHmac } from 'node:crypto'
import { features } from '../../store/features.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { currentVersion, earlierVersions, versionOf, type FileName } from './file-rotation.ts'
import { contentOf, hasContent, rewriteFile } from './secret-commands.ts'
import type { FileTable, StoredFile } from './secret-commands.ts'
import { FILES_LABEL } from '../../store/specs/compose-mounts.ts'

/** Whether a rotation has replaced this content since the last deployment. */
export function isReplacedSinceDeployment(
  store: StoreView,
  file: FileName,
  content: Uint8Array,
): boolean {
  const current = currentVersion(store, file)
  if (current.rotation === undefined || hasContent(current, content)) return false
  // The archive of a bind mount always follows the local files.
  if (current.spec.Labels?.[FILES_LABEL] !== undefined) return false
  const { deployed, version } = current.rotation
  if (deployed === version) return false
  if (deployed === digestOf(file.name, content)) return true
  // Without a number, any earlier version may be the deployed one.
  const oldest = typeof deployed === 'number' ? deployed : 0
  return earlierVersions(store, file).some(
    (other) => versionOf(other) >= oldest && hasContent(other, content),
  )
}

/** Records that a deployment has supplied the content that is already current. */
export function markDeployed(store: StoreView, current: StoredFile): Action[] {
  const { rotation } = current
  if (!features(store).deployedVersions || rotation === undefined) return []
  if (rotation.deployed === rotation.version) return []
  return [rewriteFile({ ...current, rotation: { ...rotation, deployed: rotation.version } })]
}

/**
 * Keeps a digest of the deployed version when a user deletes it, which usually follows a leak.
 * Workers can read the digest, so it is never stored for content that is still in use.
 */
export function rememberDeleted(store: StoreView, table: FileTable, deleted: StoredFile): Action[] {
  const [current] = store.find(table, 'name', deleted.rotation?.name ?? deleted.spec.Name)
  const content = contentOf(deleted)
  if (current?.rotation?.deployed !== versionOf(deleted)) return []
  if (current.id === deleted.id || content === undefined) return []
  const rotation = { ...current.rotation, deployed: digestOf(current.spec.Name, content) }
  return [rewriteFile({ ...current, rotation })]
}

function digestOf(name: string, content: Uint8Array): string {
  return createHmac('sha256', name).update(content).digest('base64')
}
