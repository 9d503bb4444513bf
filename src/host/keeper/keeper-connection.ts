/** A connection to a keeper, which speaks the line protocol of `native/keeper/link.c`. */
import { once } from 'node:events'
import { connect } from 'node:net'
import type { Socket } from 'node:net'
import { constants } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { SwarmError } from '../../base/errors.ts'
import { descriptorOf } from '../socket-descriptor.ts'
import type { Native } from '../addon.ts'

/** `KEEPER_VERSION` of `native/keeper/keeper.h`. */
const VERSION = 2

/** Longest wait for a keeper's first answer, milliseconds. */
const ANSWER_TIMEOUT_MS = 15_000

/**
 * A keeper of version 1 hangs up on new connections while DNS queries use all its slots. A query
 * keeps its slot for up to 12 s, so these attempts outlast it.
 */
const BUSY_ATTEMPTS = 1_500
const BUSY_PAUSE_MS = 10

/** Version 1 ignores the first line. Every version answers the second with an error. */
const GREETING = 'version\nlisten nothing\n'

/** A connection that the keeper has accepted. */
export class KeeperLink {
  /** Whether the keeper is older than the one that this daemon would start. */
  readonly isOutdated: boolean
  readonly #path: string
  readonly #socket: Socket

  private constructor(path: string, socket: Socket, version: number) {
    this.#path = path
    this.#socket = socket
    this.isOutdated = version < VERSION
  }

  /** Returns undefined if no keeper listens at `path`. @throws UNAVAILABLE */
  static async connect(path: string): Promise<KeeperLink | undefined> {
    for (let attempt = 0; attempt < BUSY_ATTEMPTS; attempt++) {
      const socket = await dial(path)
      if (socket === undefined) return undefined
      const version = await greet(socket, path)
      if (version !== undefined) return new KeeperLink(path, socket, version)
      await sleep(BUSY_PAUSE_MS)
    }
    throw new SwarmError('UNAVAILABLE', `keeper ${path}: refuses every connection`)
  }

  /** Sends one command. @throws INVALID_ARGUMENT if it is not a single line */
  send(command: string): void {
    const line = lineOf(command)
    if (this.#socket.writable) this.#socket.write(line)
  }

  /** A descriptor of the keeper's socket `what`, which the caller must close. */
  async borrow(native: Native, what: string): Promise<number> {
    const request = Buffer.from(lineOf(`listen ${what}`))
    for (let attempt = 1; ; attempt++) {
      try {
        return await native.borrow(this.#path, request)
      } catch (error) {
        if (!isHangUp(error) || attempt === BUSY_ATTEMPTS) throw error
      }
      await sleep(BUSY_PAUSE_MS)
    }
  }

  /** The keeper's process id; undefined if it has ended or runs in another PID namespace. */
  pid(native: Native): number | undefined {
    const fd = descriptorOf(this.#socket)
    return fd === undefined ? undefined : native.peer(fd)[0] || undefined
  }

  /** Calls `listener` if the keeper closes the connection first. */
  onLost(listener: () => void): void {
    this.#socket.once('end', () => {
      if (!this.#socket.writableEnded) listener()
    })
  }

  /** Resolves when the keeper has read all commands and closed its side. */
  async close(): Promise<void> {
    if (this.#socket.destroyed) return
    const closed = new Promise((resolve) => this.#socket.once('close', resolve))
    this.#socket.end()
    await closed
  }

  destroy(): void {
    this.#socket.destroy()
  }
}

function lineOf(command: string): string {
  if (!/[\n\0]/.test(command)) return `${command}\n`
  throw new SwarmError('INVALID_ARGUMENT', `keeper: ${JSON.stringify(command)} is not one line`)
}

function isHangUp(error: unknown): boolean {
  const { EPIPE, ECONNRESET } = constants.errno
  const errno = error instanceof Error && 'errno' in error ? error.errno : undefined
  return errno === EPIPE || errno === ECONNRESET
}

async function dial(path: string): Promise<Socket | undefined> {
  const socket = connect(path)
  try {
    await once(socket, 'connect')
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ECONNREFUSED') return undefined
    throw new SwarmError('UNAVAILABLE', `keeper ${path}: cannot be called`, { cause })
  }
  // The keeper has gone; `close` follows.
  socket.on('error', () => {})
  return socket
}

/** The keeper's version, or undefined if it hangs up. @throws UNAVAILABLE if it stays silent */
function greet(socket: Socket, path: string): Promise<number | undefined> {
  const { promise, resolve, reject } = Promise.withResolvers<number | undefined>()
  socket.setTimeout(ANSWER_TIMEOUT_MS, () => {
    reject(new SwarmError('UNAVAILABLE', `keeper ${path}: does not answer`))
    socket.destroy()
  })
  let answer = ''
  socket.setEncoding('latin1').on('data', (text: string) => {
    answer += text
    if (/^error \d+\n/m.test(answer)) resolve(Number(/^version (\d+)/.exec(answer)?.[1] ?? 1))
  })
  socket.once('close', () => resolve(undefined))
  socket.write(GREETING)
  return promise.finally(() => socket.setTimeout(0))
}
