/**
 * Creates user namespaces. A process with several threads cannot do that, so a short-lived child
 * holds each one until a mount or a descriptor keeps it alive.
 *
 * Capabilities apply only to namespaces that the process's user namespace owns. A remapped task's
 * network namespace is therefore created together with a user namespace, which the task later
 * joins. Otherwise it could not mount /sys, set sysctls or open raw sockets.
 */
import { spawn } from 'node:child_process'
import { closeSync, fstatSync, openSync, statSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { text } from 'node:stream/consumers'
import { SwarmError } from '../../base/errors.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import type { IdMapping, IdRange } from '../shared/id-mapping.ts'
import { bindMount, openOwner } from './kernel-calls.ts'
import { HOST_ID_MAX } from './subordinate-ids.ts'

/**
 * An idmapped mount refuses to create files for users that it cannot map, but overlayfs and `cp`
 * create them as the host's root before they set the owner. This range stores them under an ID
 * that no container has.
 */
const HOST_ROOT_RANGE: IdRange = { containerID: HOST_ID_MAX, hostID: 0, size: 1 }

/** Creates a network namespace that a new user namespace owns, and pins it at a new file. */
export async function createNetworkNamespace(path: string, mapping: IdMapping): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o755 })
  await writeFile(path, '', { flag: 'wx', mode: 0o444 })
  try {
    await withNamespaces(mapping, ['--net'], (directory) => {
      bindMount({ source: `${directory}/net`, target: path })
    })
  } catch (error) {
    await rm(path)
    throw error
  }
}

/** Opens a user namespace for idmapped mounts. No container may ever run in it. */
export function openMountNamespace({ uids, gids }: IdMapping): Promise<number> {
  const mapping = { uids: [...uids, HOST_ROOT_RANGE], gids: [...gids, HOST_ROOT_RANGE] }
  return withNamespaces(mapping, [], (directory) => openSync(`${directory}/user`, 'r'))
}

/**
 * Pins the user namespace that owns all of the namespaces in `paths` at the existing file `target`.
 * Returns false if they have different owners, or belong to the host.
 */
export function pinCommonOwner(paths: readonly string[], target: string): boolean {
  using resources = new DisposableStack()
  const owners = paths.map((path) => resources.adopt(openOwner(path), closeSync))
  const inodes = new Set(owners.map((owner) => fstatSync(owner).ino))
  if (inodes.size !== 1 || inodes.has(statSync('/proc/self/ns/user').ino)) return false
  bindMount({ source: `/proc/self/fd/${owners[0]}`, target })
  return true
}

/** Calls `use` with the `ns` directory of a process in a new user namespace. */
async function withNamespaces<T>(
  mapping: IdMapping,
  options: readonly string[],
  use: (directory: string) => T,
): Promise<T> {
  // The child exits when its input closes, so it cannot outlive the daemon.
  const args = ['--user', ...options, 'sh', '-c', 'echo; read -r line']
  const child = spawn('unshare', args, { env: toolEnvironment() })
  try {
    await new Promise((resolve, reject) => {
      const fail = (reason: string): void => {
        reject(new SwarmError('UNAVAILABLE', `cannot create a user namespace: ${reason}`))
      }
      const errors = text(child.stderr)
      child.stdout.once('data', resolve)
      child.once('error', (error) => fail(`${error.message}; install util-linux`))
      child.once('close', () => {
        errors.then((output) => fail(`${output.trim()}; check user.max_user_namespaces`), reject)
      })
    })
    await writeFile(`/proc/${child.pid}/uid_map`, formatRanges(mapping.uids))
    await writeFile(`/proc/${child.pid}/gid_map`, formatRanges(mapping.gids))
    return use(`/proc/${child.pid}/ns`)
  } finally {
    child.stdin.destroy()
  }
}

function formatRanges(ranges: readonly IdRange[]): string {
  return ranges
    .map(({ containerID, hostID, size }) => `${containerID} ${hostID} ${size}\n`)
    .join('')
}
