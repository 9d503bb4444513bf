/**
 * Refuses to start on a full disk. The daemon could not prepare a test container there, so it would
 * conclude that no runtime works and misjudge its running containers. It is better to report the
 * problem and leave the containers alone.
 */
import { freeBytes } from '../../host/disk-space.ts'
import { SwarmError } from '../../base/errors.ts'

/** Space needed to start: a test container and LevelDB's new files, measured at about 100 KiB. */
const START_SPACE_BYTES = 1024 * 1024

/** @throws STORAGE_FULL */
export async function assertFreeSpace(directory: string): Promise<void> {
  const free = await freeBytes(directory)
  if (free >= START_SPACE_BYTES) return
  const problem = `data directory ${directory}: the disk is full`
  const detail = `${free} bytes free, ${START_SPACE_BYTES} needed to start`
  throw new SwarmError('STORAGE_FULL', `${problem}: ${detail}`)
}
