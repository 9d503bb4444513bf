/**
 * The unix socket: mode 0660 from its first moment, and never stolen from a living daemon.
 */
import { lstat, mkdir, unlink } from 'node:fs/promises'
import type { Server } from 'node:http'
import { connect } from 'node:net'
import { dirname, resolve } from 'node:path'
import { SwarmError } from '../../base/errors.ts'

/** Owner and group may connect. */
const SOCKET_UMASK = 0o117

/** Longest socket path that Linux takes (`sun_path`, without the final zero byte). */
const SOCKET_PATH_BYTES_MAX = 107

/**
 * Makes the path free to listen on: creates its folder and removes a socket that no process answers
 * on. @throws FAILED_PRECONDITION when a process answers or the path is something else;
 * INVALID_ARGUMENT when the path is too long
 */
async function claimSocketPath(path: string): Promise<void> {
  if (Buffer.byteLength(path) > SOCKET_PATH_BYTES_MAX) {
    throw new SwarmError(
      'INVALID_ARGUMENT',
      `socket ${path}: longer than ${SOCKET_PATH_BYTES_MAX} bytes`,
    )
  }
  await mkdir(dirname(path), { recursive: true })
  const found = await existing(path)
  if (found === undefined) return
  if (!found.isSocket()) {
    throw new SwarmError('FAILED_PRECONDITION', `socket ${path}: the path is not a socket`)
  }
  if (await answers(path)) {
    throw new SwarmError('FAILED_PRECONDITION', `socket ${path}: another daemon answers on it`)
  }
  await unlink(path)
}

/** Holds sockets that outlive this process. */
export interface SocketKeeper {
  /** Its listening socket for `unix /run/skein.sock`, say, opened if need be. @throws */
  listen(what: string): Promise<number>
}

/**
 * Listens on the path: on the keeper's socket, which keeps its inode when the daemon is replaced,
 * so that containers that have mounted it reach the next one. @throws as {@link claimSocketPath}
 */
export async function openSocket(
  server: Server,
  path: string,
  keeper: SocketKeeper | undefined,
): Promise<void> {
  const what = `unix ${resolve(path)}`
  const ask = async (): Promise<number | undefined> => {
    try {
      return await keeper?.listen(what)
    } catch {
      // Something is in the way, which is looked at next, or there is no keeper any more.
      return undefined
    }
  }
  let fd = await ask()
  if (fd === undefined) {
    await claimSocketPath(path)
    fd = await ask()
  }
  await listenOnSocket(server, fd === undefined ? path : { fd })
}

/** Listens with mode 0660. The umask is changed only while the kernel makes the file. */
function listenOnSocket(server: Server, place: string | { readonly fd: number }): Promise<void> {
  return new Promise((done, reject) => {
    server.once('error', reject)
    const before = process.umask(SOCKET_UMASK)
    try {
      server.listen(place, () => {
        server.off('error', reject)
        done()
      })
    } finally {
      process.umask(before)
    }
  })
}

async function existing(path: string): Promise<Awaited<ReturnType<typeof lstat>> | undefined> {
  try {
    return await lstat(path)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return undefined
    throw new SwarmError('FAILED_PRECONDITION', `socket ${path}: not accessible`, { cause: error })
  }
}

function answers(path: string): Promise<boolean> {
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
