/** Finds out beforehand whether a daemon will be able to unpack the programs that it needs. */
import { existsSync } from 'node:fs'
import { nameList } from '../base/wording.ts'
import { executionObstacle } from '../host/carried/choice.ts'
import { carriedFiles } from '../host/carried/manifest.ts'
import { linksPath, programsPath } from '../host/carried/program-directory.ts'
import { FREE_BYTES_MIN, freeBytes } from '../host/disk-space.ts'
import { nearestExisting } from '../host/files/nearest-existing.ts'
import { findInPath } from '../host/find-tool.ts'
import { installCommandFor } from '../host/requirements/installed.ts'
import { missingPrograms, type HostProgram } from '../host/requirements/programs.ts'
import { HOST_PATH } from '../host/search-path.ts'
import type { Obstacle } from './trials/launch.ts'

/** Ignores a program if the host has any copy of it, because the daemon falls back to that. */
export async function unpackObstacle(
  dataDirectory: string,
  needs: readonly HostProgram['need'][],
): Promise<Obstacle | undefined> {
  if (carriedFiles() === undefined) return undefined
  const needed = missingPrograms((file) => findInPath(file, HOST_PATH) !== undefined, ...needs)
  if (needed.length === 0) return undefined
  const path = programsPath(dataDirectory)
  const names = nameList(
    needed.map(({ name }) => name),
    Infinity,
  )
  const obstacle = executionObstacle(path)
  if (obstacle !== undefined) {
    return {
      problem: `the carried ${names} cannot run from ${path}, because ${obstacle}`,
      advice: `change that, choose another --data-dir, or run: ${installCommandFor(...needed)}`,
    }
  }
  // A node that has the programs of an earlier release can keep using them.
  if (existsSync(linksPath(path))) return undefined
  if ((await freeBytes(nearestExisting(path))) >= FREE_BYTES_MIN) return undefined
  return {
    problem: `there is not enough space for the carried ${names} in ${path}`,
    advice: 'free up space, or choose another --data-dir',
  }
}
