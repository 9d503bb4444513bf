/** Keeps a node from opening its Raft log when not even the ballast can make room for that. */
import { SwarmError } from '../../base/errors.ts'
import { ballastBytes } from '../../host/ballast.ts'
import { FULL_BYTES, isDiskFull } from '../../host/disk-space.ts'

/** @throws STORAGE_FULL */
export async function assertFreeSpace(directory: string): Promise<void> {
  if (!isDiskFull(directory) || (await ballastBytes(directory)) >= FULL_BYTES) return
  const problem = `data directory ${directory}: the disk is full`
  const detail = 'the reserved space is used up; remove images, volumes or other files'
  throw new SwarmError('STORAGE_FULL', `${problem}: ${detail}`)
}
