/**
 * The keeper: a small process beside the daemon (`native/keeper/`) that holds the API's socket and
 * the resolver's, and answers on them while the daemon is away. This is the daemon's side: it finds
 * the keeper that is there, or starts one, borrows its sockets, and tells it what it must know.
 *
 * It belongs to a data directory, outlives daemons and their upgrades, and ends by itself when
 * neither a daemon nor a task is left. Where there is none, the daemon serves as without it.
 *
 * A keeper of an older version is replaced once the daemon has borrowed the API's socket and sent
 * all names. Until then the old keeper may be the only process that knows the names, as on a locked
 * manager. The new one inherits the sockets and is sent the names again. The old one is then
 * killed, because an orderly exit would remove the socket's file.
 */
import { closeSync } from 'node:fs'
import { resolve } from 'node:path'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { Native, NativeLoad } from '../addon.ts'
import { launchKeeper } from './keeper-launch.ts'
import { KeeperConnection } from './keeper-connection.ts'

const SOCKET = 'keeper.sock'

/** A keeper, or why there is none. */
type FoundKeeper =
  | { readonly type: 'there'; readonly keeper: Keeper }
  | { readonly type: 'absent'; readonly reason: string }

/** What finding a keeper takes. */
interface KeeperComponents {
  readonly load: NativeLoad
  readonly log: Logger
  /** From {@link callKeeper}. */
  readonly link?: KeeperConnection | undefined
}

/**
 * Calls the keeper of a data directory, if there is one. To be done before the directory is locked:
 * a keeper leaves all to who locks it without a word, which is release 0.1.0.
 */
export async function callKeeper(dataDirectory: string): Promise<KeeperConnection | undefined> {
  try {
    return await KeeperConnection.connect(resolve(dataDirectory, SOCKET))
  } catch {
    // `Keeper.open` meets the same and says it.
    return undefined
  }
}

/** The link to a keeper; closed when the daemon ends. */
export class Keeper {
  readonly #native: Native
  readonly #log: Logger
  readonly #path: string
  /** Keeps `listen` and `close` from overlapping a replacement. */
  readonly #queue = new SerialQueue()
  /** Names of the sockets that were borrowed and not dropped. */
  readonly #sockets = new Set<string>()
  #link: KeeperConnection
  /** The last command on each subject, to repeat to a new keeper. Only while one is needed. */
  #commands: Map<string, string> | undefined

  private constructor(
    parts: { native: Native; log: Logger },
    path: string,
    link: KeeperConnection,
  ) {
    this.#native = parts.native
    this.#log = parts.log
    this.#path = path
    this.#link = link
    this.#commands = link.isOutdated ? new Map() : undefined
    this.#introduce()
  }

  /** The keeper of a data directory, started if need be. Never rejects. */
  static async open(
    { load, log, link: called }: KeeperComponents,
    dataDirectory: string,
  ): Promise<FoundKeeper> {
    const path = resolve(dataDirectory, SOCKET)
    try {
      if (load.type === 'absent') {
        // One that a daemon with the addon left holds the API's socket.
        await endKeeper(dataDirectory)
        return load
      }
      const link = called ?? (await KeeperConnection.connect(path)) ?? (await launchKeeper(path))
      return { type: 'there', keeper: new Keeper({ native: load.native, log }, path, link) }
    } catch (error) {
      return { type: 'absent', reason: errorText(error) }
    }
  }

  listen(what: string): Promise<number> {
    return this.#queue.run(async () => {
      const fd = await this.#link.borrow(this.#native, what)
      this.#sockets.add(what)
      this.#replaceSoon()
      return fd
    })
  }

  drop(what: string): void {
    this.#sockets.delete(what)
    this.#link.send(`drop ${what}`)
  }

  renew(): void {
    this.#commands?.clear()
    this.#send('renew', 'renew')
  }

  set(key: string, value: string | undefined): void {
    this.#send(`=${key}`, value === undefined ? `-${key}` : `=${key} ${value}`)
  }

  ready(): void {
    this.#send('ready', 'ready')
    this.#replaceSoon()
  }

  giveNames(to: 'daemon' | 'keeper'): void {
    this.#send('names', `names ${to}`)
  }

  /** Sends an empty table, as a node outside a swarm must. */
  clearNames(): void {
    this.renew()
    this.ready()
  }

  /** The daemon goes; from here on the keeper answers. */
  close(): Promise<void> {
    return this.#queue.run(() => {
      this.#commands = undefined
      return this.#link.close()
    })
  }

  #introduce(): void {
    this.#link.send('daemon')
    // Its sockets are ours as well: what it holds goes on working until this daemon ends.
    this.#link.onLost(() => {
      this.#log.warn({}, 'the keeper has ended; the next daemon starts another')
    })
  }

  #send(subject: string, command: string): void {
    this.#link.send(command)
    this.#commands?.set(subject, command)
  }

  #replaceSoon(): void {
    if (this.#commands === undefined) return
    this.#queue
      .run(() => this.#maybeReplace())
      .catch((error: unknown) => {
        this.#commands = undefined
        this.#log.warn({ err: error }, 'an older keeper stays; the next daemon tries again')
      })
  }

  async #maybeReplace(): Promise<void> {
    const commands = this.#commands
    const sockets = [...this.#sockets]
    if (commands?.has('ready') !== true || !sockets.some((what) => what.startsWith('unix '))) return
    const old = this.#link
    if (old.pid(this.#native) === undefined) {
      throw new SwarmError('FAILED_PRECONDITION', 'keeper: its process is not visible from here')
    }
    this.#link = await this.#launchWith(sockets)
    this.#commands = undefined
    this.#introduce()
    for (const what of sockets) if (!this.#sockets.has(what)) this.drop(what)
    for (const command of commands.values()) this.#link.send(command)
    const pid = old.pid(this.#native)
    old.destroy()
    if (pid !== undefined) process.kill(pid, 'SIGKILL')
    this.#log.info({ pid }, 'an older keeper was replaced')
  }

  async #launchWith(sockets: readonly string[]): Promise<KeeperConnection> {
    const borrowed = new Map<string, number>()
    try {
      for (const what of sockets) borrowed.set(what, await this.#link.borrow(this.#native, what))
      return await launchKeeper(this.#path, borrowed)
    } finally {
      for (const fd of borrowed.values()) closeSync(fd)
    }
  }
}

/** For `skein info`. */
export function keeperText(found: FoundKeeper): {
  readonly state: string
  readonly reason?: string
} {
  if (found.type === 'there') return { state: 'running' }
  const reason = `${found.reason}; while the daemon is away, containers resolve no names`
  return { state: 'none', reason }
}

/** Ends the keeper of a data directory, if there is one. */
export async function endKeeper(dataDirectory: string): Promise<void> {
  const link = await KeeperConnection.connect(resolve(dataDirectory, SOCKET))
  link?.send('end')
  await link?.close()
}
