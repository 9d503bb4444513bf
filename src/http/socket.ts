/**
 * Opens the API's Unix socket. It has mode 0660 from the moment it is created, and is never taken
 * over from a running daemon.
 */
import { lstat, mkdir, unlink } from 'node:fs/promises'
import type { Server } from 'node:http'
import { connect } from 'node:net'
import { dirname, resolve } from 'node:path'
import { SwarmError, hasErrno } from '../base/errors.ts'

/** Owner and group may connect. */
const SOCKET_UMASK = 0o117

/** @limit access Path of the API socket. This is the limit of `sun_path` on Linux. */
const SOCKET_PATH_BYTES_MAX = 107

/** @throws INVALID_ARGUMENT */
export function assertSocketPathFits(path: string): void {
  if (Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX) return
  const problem = `the path is longer than ${SOCKET_PATH_BYTES_MAX} bytes, which is Linux's limit`
  throw new SwarmError('INVALID_ARGUMENT', `socket ${path}: ${problem}`)
}

/**
 * Prepares the path for listening: creates its directory and removes a stale socket.
 * @throws FAILED_PRECONDITION if a process is listening there or the path is not a socket;
 * INVALID_ARGUMENT if the path is too long
 */
async function claimSocketPath(path: string): Promise<void> {
  assertSocketPathFits(path)
  await mkdir(dirname(path), { recursive: true })
  const stats = await lstatIfExists(path)
  if (stats === undefined) return
  if (!stats.isSocket()) {
    throw new SwarmError('FAILED_PRECONDITION', `socket ${path}: the path is not a socket`)
  }
  if (await isListening(path)) {
    throw new SwarmError('FAILED_PRECONDITION', `socket ${path}: another daemon is listening on it`)
  }
  await unlink(path)
}

/** The keeper process, which holds sockets open so that they outlive the daemon. */
export interface SocketKeeper {
  /**
   * Returns the keeper's listening socket for an address such as `unix /run/skein.sock`, and opens
   * it first if necessary. Rejects if it cannot be opened.
   */
  listen(address: string): Promise<number>
}

/**
 * Listens on the path, using the keeper's socket if possible. That socket keeps its inode when the
 * daemon restarts, so containers that have mounted it can reach the new daemon.
 * @throws as {@link claimSocketPath}
 */
export async function openSocket(
  server: Server,
  path: string,
  keeper: SocketKeeper | undefined,
): Promise<void> {
  const address = `unix ${resolve(path)}`
  const requestFromKeeper = async (): Promise<number | undefined> => {
    try {
      return await keeper?.listen(address)
    } catch {
      // Either the path is occupied, which the next step checks, or the keeper has exited.
      return undefined
    }
  }
  let fd = await requestFromKeeper()
  if (fd === undefined) {
    await claimSocketPath(path)
    fd = await requestFromKeeper()
  }
  await listenOnSocket(server, fd === undefined ? path : { fd })
}

/** Listens with mode 0660. The umask is changed only while the kernel creates the file. */
function listenOnSocket(server: Server, target: string | { readonly fd: number }): Promise<void> {
  return new Promise((done, reject) => {
    server.once('error', reject)
    const previousUmask = process.umask(SOCKET_UMASK)
    try {
      server.listen(target, () => {
        server.off('error', reject)
        done()
      })
    } finally {
      process.umask(previousUmask)
    }
  })
}

async function lstatIfExists(path: string): Promise<Awaited<ReturnType<typeof lstat>> | undefined> {
  try {
    return await lstat(path)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return undefined
    throw new SwarmError('FAILED_PRECONDITION', `socket ${path}: not accessible`, { cause: error })
  }
}

function isListening(path: string): Promise<boolean> {
  return new Promise((done, reject) => {
    const probe = connect(path)
    probe.once('connect', () => {
      probe.destroy()
      done(true)
    })
    probe.once('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ECONNREFUSED' || error.code === 'ENOENT') done(false)
      else reject(new SwarmError('FAILED_PRECONDITION', `socket ${path}`, { cause: error }))
    })
  })
}
