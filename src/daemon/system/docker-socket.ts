/**
 * Docker's socket where this host has no Docker: a link to the API's, so that programs that look
 * for Docker find this node. A Docker that is installed keeps its place.
 */
import { existsSync } from 'node:fs'
import { mkdir, readlink, rename, rm, symlink } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { findTool } from '../../host/find-tool.ts'
import { hasErrno } from '../../base/json-file.ts'
import { errorText } from '../../base/errors.ts'

/** Where clients of Docker connect. */
export const DOCKER_SOCKET = '/var/run/docker.sock'

/** Where things are; tests have others. */
interface DockerSocketPlace {
  readonly path: string
  /** Path of the host's Docker, if it has one. */
  readonly dockerd: string | undefined
}

const HOST = (): DockerSocketPlace => ({ path: DOCKER_SOCKET, dockerd: findTool('dockerd') })

/** Makes the link. Returns why there is none, for people; undefined: it is there. */
export async function linkDockerSocket(
  socketPath: string,
  { path, dockerd } = HOST(),
): Promise<string | undefined> {
  const target = resolve(socketPath)
  if (target === resolve(path)) return undefined
  if (dockerd !== undefined) return `Docker is installed here (${dockerd})`
  try {
    if (!(await isFree(path, target))) return 'another program has its socket there'
    await mkdir(dirname(path), { recursive: true })
    const fresh = `${path}.${process.pid}`
    await rm(fresh, { force: true })
    await symlink(target, fresh)
    await rename(fresh, path)
    return undefined
  } catch (error) {
    return errorText(error)
  }
}

/** Removes the link to `socketPath`, and nothing else. */
export async function unlinkDockerSocket(socketPath: string, path = DOCKER_SOCKET): Promise<void> {
  try {
    if ((await readlink(path)) === resolve(socketPath)) await rm(path)
  } catch (error) {
    // It is not there, no link, or not this user's to remove.
    if (!hasErrno(error, 'ENOENT', 'EINVAL', 'EACCES', 'EPERM')) throw error
  }
}

/** Whether nothing is there, or a link that is this node's or leads nowhere. */
async function isFree(path: string, target: string): Promise<boolean> {
  try {
    return (await readlink(path)) === target || !existsSync(path)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return true
    if (hasErrno(error, 'EINVAL')) return false
    throw error
  }
}
