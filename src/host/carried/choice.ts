/** Decides between the host's copy of a program and the carried one. */
import { resolve } from 'node:path'
import { isSwarmError } from '../../base/errors.ts'
import { nearestExisting } from '../files/nearest-existing.ts'
import { findInPath } from '../find-tool.ts'
import { findHostMount } from '../mount-table.ts'
import { isOlder, readVersion } from '../requirements/installed.ts'
import type { HostProgram } from '../requirements/programs.ts'
import { HOST_PATH } from '../search-path.ts'

interface Situation {
  /** Whether the node already uses the carried copy. */
  readonly isInUse: boolean
  readonly hostPath?: string | undefined
}

/**
 * Whether the host lacks a copy that is good enough. A substitute of any version counts, but
 * only as long as the carried copy is not in use, because runc and crun cannot take over each
 * other's containers.
 */
export async function needsCarriedCopy(
  program: HostProgram,
  { isInUse, hostPath = HOST_PATH }: Situation,
): Promise<boolean> {
  const { substitute } = program
  if (!isInUse && substitute !== undefined && findHostCopy(substitute, hostPath)) return false
  const path = findHostCopy(program, hostPath)
  return path === undefined || !(await isGoodEnough(program, path))
}

/** Returns the path of the host's own copy, however old it is. */
export function findHostCopy({ files }: HostProgram, hostPath = HOST_PATH): string | undefined {
  return files.map((file) => findInPath(file, hostPath)).find((path) => path !== undefined)
}

async function isGoodEnough(program: HostProgram, path: string): Promise<boolean> {
  const { minimum, bug } = program
  // This includes an nft with a known bug. The host's firewall shares the kernel's rule set with
  // Skein, and an old nft can crash on the rules that a newer one has written.
  if (minimum === undefined) return true
  try {
    const version = await readVersion(program, path)
    return version === undefined || !isOlder(version, bug?.fixedIn ?? minimum)
  } catch (error) {
    if (isSwarmError(error, 'RUNTIME_FAILED', 'UNAVAILABLE')) return false
    throw error
  }
}

/** Returns why programs cannot run from a directory, which does not have to exist yet. */
export function executionObstacle(directory: string): string | undefined {
  if (/[:;$]/.test(resolve(directory))) return 'its path contains ":", ";" or "$"'
  const mount = findHostMount(nearestExisting(directory))
  return mount?.options.includes('noexec') ? `${mount.point} is mounted with noexec` : undefined
}
