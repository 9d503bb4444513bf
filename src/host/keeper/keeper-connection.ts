/** A connection to a keeper, which speaks the line protocol of `native/keeper/link.c`. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { constants } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { getSystemErrorName } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { descriptorOf } from '../socket-descriptor.ts'
import type { Native } from '../addon.ts'

/** Must match `KEEPER_VERSION` in `native/keeper/keeper.h`. */
const VERSION = 6

/** The first version that serves node-local networks. */
const LOCAL_NAMES_VERSION = 3

/** The first version that enforces deadlines. */
const DEADLINES_VERSION = 4

/** Timeout for a keeper's first reply. */
const REPLY_TIMEOUT_MS = 15_000

/**
 * The number of connection attempts and the pause between them. A version 1 keeper closes new
 * connections while DNS queries occupy all its slots. A query keeps its slot for up to 12 s, so the
 * retries last longer than that.
 */
const BUSY_ATTEMPTS = 1_500
const BUSY_PAUSE_MS = 10

/**
 * Asks for the keeper's version. Version 1 ignores the first line. Every version replies to the
 * second line with an error, which marks the end of the reply.
 */
const GREETING = 'version\nlisten nothing\n'

/** A connection that the keeper has accepted. */
export class KeeperConnection {
  /** Whether the keeper is from an older release, or from a newer one that was rolled back. */
  readonly isOutdated: boolean
  readonly hasLocalNames: boolean
  readonly hasDeadlines: boolean
  readonly #path: string
  readonly #socket: Socket
  /** The keeper drops replies rather than wait for a reader, so requests go one at a time. */
  readonly #requests = new SerialQueue()
  #isClosing = false

  private constructor(path: string, socket: Socket, version: number) {
    this.#path = path
    this.#socket = socket
    this.isOutdated = version !== VERSION
    this.hasLocalNames = version >= LOCAL_NAMES_VERSION
    this.hasDeadlines = version >= DEADLINES_VERSION
  }

  /** Returns undefined if no keeper listens at `path`. @throws UNAVAILABLE */
  static async connect(path: string): Promise<KeeperConnection | undefined> {
    for (let attempt = 0; attempt < BUSY_ATTEMPTS; attempt++) {
      const socket = await dial(path)
      if (socket === undefined) return undefined
      const version = await greet(socket, path)
      if (version !== undefined) return new KeeperConnection(path, socket, version)
      await sleep(BUSY_PAUSE_MS)
    }
    throw new SwarmError('UNAVAILABLE', `keeper ${path} keeps closing new connections`)
  }

  /** Sends one command. @throws INVALID_ARGUMENT if it is not a single line */
  send(command: string): void {
    const line = toLine(command)
    if (this.#socket.writable) this.#socket.write(line)
  }

  /**
   * Sends a command that has a reply, and waits for as long as the keeper takes.
   * @throws UNAVAILABLE if the keeper refuses the command or exits
   */
  request(command: string): Promise<void> {
    return this.#requests.run(async () => {
      this.send(command)
      const reply = await readLine(this.#socket)
      if (reply === 'ok') return
      const errno = /^error (\d+)$/.exec(reply ?? '')?.[1]
      const reason = errno === undefined ? 'it has exited' : getSystemErrorName(-Number(errno))
      throw new SwarmError('UNAVAILABLE', `the keeper did not accept "${command}": ${reason}`)
    })
  }

  /** Returns a descriptor of the keeper's socket `socketName`, which the caller must close. */
  async borrow(native: Native, socketName: string): Promise<number> {
    const request = Buffer.from(toLine(`listen ${socketName}`))
    for (let attempt = 1; ; attempt++) {
      try {
        return await native.borrow(this.#path, request)
      } catch (error) {
        if (!isHangUp(error) || attempt === BUSY_ATTEMPTS) throw error
      }
      await sleep(BUSY_PAUSE_MS)
    }
  }

  /** Returns the keeper's PID, or undefined if it has exited or is in another PID namespace. */
  pid(native: Native): number | undefined {
    const fd = descriptorOf(this.#socket)
    return fd === undefined ? undefined : native.peer(fd)[0] || undefined
  }

  /** Calls `listener` if the keeper closes the connection first. */
  onLost(listener: () => void): void {
    // A keeper that dies with unread commands resets the connection, and there is no `end` event.
    this.#socket.once('close', () => {
      if (!this.#isClosing) listener()
    })
  }

  /** Resolves when the keeper has read all commands and closed its side. */
  async close(): Promise<void> {
    this.#isClosing = true
    if (this.#socket.destroyed) return
    const closed = new Promise((resolve) => this.#socket.once('close', resolve))
    this.#socket.end()
    await closed
  }

  destroy(): void {
    this.#isClosing = true
    this.#socket.destroy()
  }
}

function toLine(command: string): string {
  if (!/[\n\0]/.test(command)) return `${command}\n`
  throw new SwarmError('INVALID_ARGUMENT', `keeper: ${JSON.stringify(command)} is not one line`)
}

/** Resolves to the next line, or to undefined if the connection closes first. */
function readLine(socket: Socket): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  let line = ''
  const onData = (text: string): void => {
    line += text
    if (line.endsWith('\n')) resolve(line.trimEnd())
  }
  const onClose = (): void => resolve(undefined)
  if (socket.destroyed) onClose()
  socket.on('data', onData).once('close', onClose)
  return promise.finally(() => socket.off('data', onData).off('close', onClose))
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
    throw new SwarmError('UNAVAILABLE', `keeper ${path}: cannot connect`, { cause })
  }
  // An error means that the keeper has exited, and `close` follows.
  socket.on('error', () => {})
  return socket
}

/** Returns the keeper's version, or undefined if it hangs up. @throws UNAVAILABLE on a timeout */
function greet(socket: Socket, path: string): Promise<number | undefined> {
  const { promise, resolve, reject } = Promise.withResolvers<number | undefined>()
  socket.setTimeout(REPLY_TIMEOUT_MS, () => {
    reject(new SwarmError('UNAVAILABLE', `keeper ${path}: timed out waiting for a reply`))
    socket.destroy()
  })
  let reply = ''
  const onData = (text: string): void => {
    reply += text
    if (/^error \d+\n/m.test(reply)) resolve(Number(/^version (\d+)/.exec(reply)?.[1] ?? 1))
  }
  socket.setEncoding('latin1').on('data', onData)
  socket.once('close', () => resolve(undefined))
  socket.write(GREETING)
  return promise.finally(() => socket.setTimeout(0).off('data', onData))
}
