/**
 * The daemon's client for the keeper (`native/keeper/`), a small companion process that holds the
 * API socket and the DNS sockets and serves them while the daemon is down. The client finds a
 * running keeper or starts one, borrows its sockets and sends it the name table.
 *
 * A keeper belongs to a data directory. It survives daemon restarts and upgrades, and exits once
 * neither a daemon nor any task is left. The daemon also works without a keeper.
 *
 * An older keeper is replaced once the daemon has borrowed the API socket and sent all names. Until
 * then the old keeper may be the only process that knows the names, as on a locked manager. The new
 * keeper inherits the sockets and receives the names again. The old one is then killed, because a
 * clean exit would remove the socket file. After a rollback, a newer keeper is replaced likewise.
 *
 * The keeper also kills tasks at their deadlines. A new keeper receives them all before the old one
 * is killed. If the keeper dies, another is started as soon as there is a deadline to enforce
 * or a task to vouch for.
 */
import { closeSync } from 'node:fs'
import { resolve } from 'node:path'
import { errorText, preconditionError, SwarmError } from '../../base/errors.ts'
import { Listeners } from '../../base/listeners.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { Native, NativeLoad } from '../addon.ts'
import { isAlive, type ProcessIdentity } from '../process-identity.ts'
import { launchKeeper } from './keeper-launch.ts'
import { KeeperConnection } from './keeper-connection.ts'
import { witnessCommand, type WitnessedTask } from './witness.ts'

const SOCKET_FILE = 'keeper.sock'

/** A keeper that takes longer than this to accept a deadline counts as unresponsive. */
const DEADLINE_REPLY_MS = 10_000

/** Delay between attempts to restart a keeper that has exited. */
const RESTART_RETRY_MS = 5_000

const OUTDATED = 'the keeper of an older release is still running'
const UNRESPONSIVE = 'the keeper is not responding'

/** Commands with this prefix apply to the node-local networks, and others to the swarm. */
const LOCAL = 'local '
type Prefix = typeof LOCAL | ''

/** A keeper, or the reason why there is none. */
type KeeperLookup =
  | { readonly type: 'running'; readonly keeper: Keeper }
  | { readonly type: 'absent'; readonly reason: string }

interface KeeperComponents {
  readonly load: NativeLoad
  readonly log: Logger
  /** The result of {@link connectToKeeper}. */
  readonly link?: KeeperConnection | undefined
}

/** The process to kill, and when to kill it in milliseconds on CLOCK_BOOTTIME. */
interface ProcessDeadline {
  readonly process: ProcessIdentity
  readonly killAtMs: number
}

/** How the keeper resumes a paused container: it writes to a freezer, or runs a command. */
export type Thaw =
  | readonly [type: 'write', file: string, text: string]
  | readonly [type: 'run', ...command: string[]]

/** The operations on one of the keeper's name tables and its sockets. */
type KeeperNames = Pick<Keeper, 'listen' | 'drop' | 'renew' | 'set' | 'ready' | 'setResponder'>

/**
 * Connects to a data directory's keeper, if it has one. Call this before locking the directory:
 * when a daemon takes the lock without connecting first, as release 0.1.0 does, the keeper exits.
 */
export async function connectToKeeper(
  dataDirectory: string,
): Promise<KeeperConnection | undefined> {
  try {
    return await KeeperConnection.connect(resolve(dataDirectory, SOCKET_FILE))
  } catch {
    // `Keeper.open` will run into the same error and report it.
    return undefined
  }
}

/** The daemon's handle to its keeper. It is closed when the daemon stops. */
export class Keeper {
  readonly #native: Native
  readonly #log: Logger
  readonly #path: string
  /** Prevents `listen` and `close` from running while an outdated keeper is being replaced. */
  readonly #queue = new SerialQueue()
  /** Names of the sockets that were borrowed and not dropped. */
  readonly #sockets = new Set<string>()
  #connection: KeeperConnection
  /**
   * The latest command for each name table entry or setting, to replay to a new keeper. Set only
   * while the keeper is outdated.
   */
  #commands: Map<string, string> | undefined
  #onReplaced: (() => void) | undefined
  /** The latest deadline of each task, to replay to a new keeper. */
  readonly #deadlines = new Map<string, ProcessDeadline>()
  /** The last `witness` command, to replay to a new keeper. */
  #witness: { readonly command: string; readonly hasTasks: boolean } | undefined
  readonly #problemListeners = new Listeners()
  /** Calls `listener` when `deadlineProblem` may have changed. The result unsubscribes. */
  readonly onDeadlineProblem = this.#problemListeners.subscribe
  #state: 'connected' | 'lost' | 'closed' = 'connected'
  /** Why the keeper is not working, if it is unresponsive or could not be restarted. */
  #failure: string | undefined
  #restartTimer: NodeJS.Timeout | undefined

  private constructor(
    components: { native: Native; log: Logger },
    path: string,
    link: KeeperConnection,
  ) {
    this.#native = components.native
    this.#log = components.log
    this.#path = path
    this.#connection = link
    this.#commands = link.isOutdated ? new Map() : undefined
    this.#register()
  }

  /** Connects to a data directory's keeper, starting one if necessary. Never rejects. */
  static async open(
    { load, log, link: existing }: KeeperComponents,
    dataDirectory: string,
  ): Promise<KeeperLookup> {
    const path = resolve(dataDirectory, SOCKET_FILE)
    try {
      if (load.type === 'absent') {
        // A keeper left by an earlier daemon that had the addon would still hold the API socket.
        await stopKeeper(dataDirectory)
        return load
      }
      const link = existing ?? (await KeeperConnection.connect(path)) ?? (await launchKeeper(path))
      return { type: 'running', keeper: new Keeper({ native: load.native, log }, path, link) }
    } catch (error) {
      return { type: 'absent', reason: errorText(error) }
    }
  }

  listen(socketName: string): Promise<number> {
    return this.#queue.run(async () => {
      const fd = await this.#connection.borrow(this.#native, socketName)
      this.#sockets.add(socketName)
      this.#scheduleReplacement()
      return fd
    })
  }

  drop(socketName: string): void {
    this.#sockets.delete(socketName)
    this.#connection.send(`drop ${socketName}`)
  }

  renew(): void {
    this.#renew('')
  }

  set(key: string, value: string | undefined): void {
    this.#set('', key, value)
  }

  ready(): void {
    this.#send('ready', 'ready')
    this.#scheduleReplacement()
  }

  setResponder(to: 'daemon' | 'keeper'): void {
    this.#send('names', `names ${to}`)
  }

  /**
   * Returns the same operations for the node-local networks, or undefined if the keeper is too old
   * to serve them.
   */
  local(): KeeperNames | undefined {
    if (!this.#connection.hasLocalNames) return undefined
    return {
      listen: (socketName) => this.listen(`${socketName} local`),
      drop: (socketName) => this.drop(`${socketName} local`),
      renew: () => this.#renew(LOCAL),
      set: (key, value) => this.#set(LOCAL, key, value),
      ready: () => this.#send(`${LOCAL}ready`, `${LOCAL}ready`),
      setResponder: (to) => this.#send(`${LOCAL}names`, `${LOCAL}names ${to}`),
    }
  }

  /** Sets the function to call once an outdated keeper has been replaced. */
  onReplaced(listener: () => void): void {
    this.#onReplaced = listener
  }

  /** Sends an empty name table, which a node outside a swarm must do. */
  clearNames(): void {
    this.renew()
    this.ready()
  }

  /** Why the keeper cannot enforce deadlines at the moment, or undefined if it can. */
  get deadlineProblem(): string | undefined {
    if (this.#state === 'lost') return this.#failure
    if (!this.#connection.hasDeadlines) return OUTDATED
    if (this.#connection.pid(this.#native) === undefined)
      return 'the keeper runs in another PID namespace'
    return this.#failure
  }

  /**
   * Sets a task's deadline, and resolves once the keeper has accepted it. That takes indefinitely
   * long if the keeper is frozen.
   * @throws UNAVAILABLE, also if the process has exited
   */
  async setDeadline(taskId: string, deadline: ProcessDeadline): Promise<void> {
    this.#deadlines.set(taskId, deadline)
    if (this.#state === 'lost') await this.#restart()
    if (!this.#connection.hasDeadlines)
      throw new SwarmError('UNAVAILABLE', 'the keeper is too old to enforce deadlines')
    const timer = setTimeout(() => this.#setFailure(UNRESPONSIVE), DEADLINE_REPLY_MS)
    timer.unref()
    try {
      await this.#connection.request(deadlineCommand(taskId, deadline))
    } finally {
      clearTimeout(timer)
      if (this.#state === 'connected') this.#setFailure(undefined)
    }
  }

  /** Removes the deadline of a task that has ended. */
  clearDeadline(taskId: string): void {
    if (this.#deadlines.delete(taskId)) this.#connection.send(`forget ${taskId}`)
  }

  /**
   * Has the keeper resume a container at `atMs` on CLOCK_BOOTTIME. Call it repeatedly: an outdated
   * keeper ignores it, and it is not replayed to a new one.
   */
  async setThaw(containerId: string, atMs: number, thaw: Thaw): Promise<void> {
    if (this.#state === 'lost') await this.#restart()
    this.#connection.send([`thaw pause-${containerId} ${Math.floor(atMs)}`, ...thaw].join('\t'))
  }

  /** Also removes a deadline that an earlier daemon has set. */
  clearThaw(containerId: string): void {
    this.#connection.send(`forget pause-${containerId}`)
  }

  /** Makes the keeper confirm to their standbys that these tasks, and no others, are running. */
  setWitness(hosts: readonly string[], tasks: readonly WitnessedTask[]): void {
    const command = witnessCommand(hosts, tasks)
    if (command === this.#witness?.command) return
    this.#witness = { command, hasTasks: tasks.length > 0 }
    if (this.#state !== 'lost') this.#connection.send(command)
    else if (tasks.length > 0) void this.#restart()
  }

  /** Disconnects. From then on, the keeper answers in the daemon's place. */
  close(): Promise<void> {
    return this.#queue.run(() => {
      this.#state = 'closed'
      clearTimeout(this.#restartTimer)
      this.#commands = undefined
      return this.#connection.close()
    })
  }

  #register(): void {
    this.#connection.send('daemon')
    // If the keeper exits, the sockets keep working until the daemon stops, because the daemon has
    // its own descriptors for them.
    const connection = this.#connection
    connection.onLost(() => {
      if (connection !== this.#connection) return
      this.#log.warn(
        {},
        'the keeper exited; restart the daemon to keep DNS available while it is down',
      )
      this.#state = 'lost'
      this.#setFailure(undefined)
      if (this.#deadlines.size > 0 || this.#witness?.hasTasks === true) void this.#restart()
    })
  }

  /** Starts a keeper that enforces the deadlines, but has no sockets or names. Never rejects. */
  #restart(): Promise<void> {
    return this.#queue.run(async () => {
      if (this.#state !== 'lost') return
      clearTimeout(this.#restartTimer)
      try {
        this.#connection = await launchKeeper(this.#path)
      } catch (error) {
        if (this.#failure === undefined)
          this.#log.error({ err: error }, 'cannot restart the keeper')
        this.#setFailure(errorText(error))
        this.#restartTimer = setTimeout(() => void this.#restart(), RESTART_RETRY_MS).unref()
        return
      }
      this.#commands = undefined
      await this.#takeOver()
      this.#log.info({ deadlines: this.#deadlines.size }, 'restarted the keeper')
    })
  }

  /** Registers with a keeper that has just started, and sends it the deadlines. */
  async #takeOver(): Promise<void> {
    this.#state = 'connected'
    this.#failure = undefined
    this.#register()
    if (this.#witness !== undefined) this.#connection.send(this.#witness.command)
    const replayed = [...this.#deadlines].map(async ([task, deadline]) => {
      try {
        await this.#connection.request(deadlineCommand(task, deadline))
      } catch (error) {
        if (!isAlive(deadline.process)) return
        this.#log.warn({ err: error, task }, 'the new keeper did not accept a deadline')
      }
    })
    await Promise.all(replayed)
    this.#problemListeners.notify()
  }

  #setFailure(failure: string | undefined): void {
    if (failure === this.#failure) return
    this.#failure = failure
    this.#problemListeners.notify()
  }

  #renew(prefix: Prefix): void {
    for (const subject of this.#commands?.keys() ?? []) {
      if (subject.startsWith(LOCAL) === (prefix === LOCAL)) this.#commands?.delete(subject)
    }
    this.#send(`${prefix}renew`, `${prefix}renew`)
  }

  #set(prefix: Prefix, key: string, value: string | undefined): void {
    const command = value === undefined ? `-${key}` : `=${key} ${value}`
    this.#send(`${prefix}=${key}`, `${prefix}${command}`)
  }

  #send(subject: string, command: string): void {
    this.#connection.send(command)
    this.#commands?.set(subject, command)
  }

  #scheduleReplacement(): void {
    if (this.#commands === undefined) return
    this.#queue
      .run(() => this.#maybeReplace())
      .catch((error: unknown) => {
        this.#commands = undefined
        this.#log.warn(
          { err: error },
          'failed to replace an outdated keeper; the next daemon will try again',
        )
      })
  }

  async #maybeReplace(): Promise<void> {
    const commands = this.#commands
    const sockets = [...this.#sockets]
    if (
      commands?.has('ready') !== true ||
      !sockets.some((socketName) => socketName.startsWith('unix '))
    )
      return
    const old = this.#connection
    if (old.pid(this.#native) === undefined) {
      throw preconditionError('keeper: its process is not visible in this PID namespace')
    }
    this.#connection = await this.#launchWith(sockets)
    this.#commands = undefined
    const tookOver = this.#takeOver()
    for (const socketName of sockets) if (!this.#sockets.has(socketName)) this.drop(socketName)
    for (const command of commands.values()) this.#connection.send(command)
    await tookOver
    const pid = old.pid(this.#native)
    old.destroy()
    if (pid !== undefined) process.kill(pid, 'SIGKILL')
    this.#log.info({ pid }, 'replaced an outdated keeper')
    this.#onReplaced?.()
  }

  async #launchWith(sockets: readonly string[]): Promise<KeeperConnection> {
    const borrowed = new Map<string, number>()
    try {
      for (const socketName of sockets)
        borrowed.set(socketName, await this.#connection.borrow(this.#native, socketName))
      return await launchKeeper(this.#path, borrowed)
    } finally {
      for (const fd of borrowed.values()) closeSync(fd)
    }
  }
}

function deadlineCommand(taskId: string, { process, killAtMs }: ProcessDeadline): string {
  return `deadline ${taskId} ${process.pid} ${process.startTime} ${Math.floor(killAtMs)}`
}

/** Describes the keeper's state for `skein info`. */
export function describeKeeper(found: KeeperLookup): {
  readonly state: string
  readonly reason?: string
} {
  if (found.type === 'running') return { state: 'running' }
  const reason = `${found.reason}; containers cannot resolve names while the daemon is down`
  return { state: 'none', reason }
}

/** Returns why a data directory's running keeper cannot enforce deadlines, if it cannot. */
export async function diagnoseKeeper(dataDirectory: string): Promise<string | undefined> {
  try {
    const link = await KeeperConnection.connect(resolve(dataDirectory, SOCKET_FILE))
    link?.destroy()
    return link?.hasDeadlines === false ? OUTDATED : undefined
  } catch (error) {
    // Only the daemon's user may connect, and the socket's path may be too long to exist.
    const isUnreachable = error instanceof Error && error.cause !== undefined
    return isUnreachable ? undefined : UNRESPONSIVE
  }
}

/** Stops a data directory's keeper, if it has one. */
export async function stopKeeper(dataDirectory: string): Promise<void> {
  const link = await KeeperConnection.connect(resolve(dataDirectory, SOCKET_FILE))
  link?.send('end')
  await link?.close()
}
