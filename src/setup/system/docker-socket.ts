/**
 * Links Docker's socket path to the API socket, so that Docker clients find this node. If Docker is
 * installed, the path is left alone.
 */
import { existsSync } from 'node:fs'
import { mkdir, readlink, rename, rm, symlink } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { findTool } from '../../host/find-tool.ts'
import { hasErrno, errorText } from '../../base/errors.ts'
import { DOCKER_SOCKET } from '../../base/socket-paths.ts'

/** The paths to use. Tests override them. */
interface DockerPaths {
  readonly path: string
  /** Path of `dockerd`, if it is installed. */
  readonly dockerd: string | undefined
}

const hostPaths = (): DockerPaths => ({ path: DOCKER_SOCKET, dockerd: findTool('dockerd') })

/** Creates the link. Returns undefined on success, or a human-readable reason for not linking. */
export async function linkDockerSocket(
  socketPath: string,
  { path, dockerd } = hostPaths(),
): Promise<string | undefined> {
  const target = resolve(socketPath)
  if (target === resolve(path)) return undefined
  if (dockerd !== undefined) return `Docker is installed (${dockerd})`
  try {
    if (!(await isFree(path, target))) return 'another program is using that path'
    await mkdir(dirname(path), { recursive: true })
    const temporary = `${path}.${process.pid}`
    await rm(temporary, { force: true })
    await symlink(target, temporary)
    await rename(temporary, path)
    return undefined
  } catch (error) {
    return errorText(error)
  }
}

/** Removes the link, but only if it points to `socketPath`. */
export async function unlinkDockerSocket(socketPath: string, path = DOCKER_SOCKET): Promise<void> {
  try {
    if ((await readlink(path)) === resolve(socketPath)) await rm(path)
  } catch (error) {
    // The path is missing, is not a symlink, or cannot be removed by this user.
    if (!hasErrno(error, 'ENOENT', 'EINVAL', 'EACCES', 'EPERM')) throw error
  }
}

/** Whether the path is unused, a dangling link, or already a link to `target`. */
async function isFree(path: string, target: string): Promise<boolean> {
  try {
    return (await readlink(path)) === target || !existsSync(path)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return true
    if (hasErrno(error, 'EINVAL')) return false
    throw error
  }
}
