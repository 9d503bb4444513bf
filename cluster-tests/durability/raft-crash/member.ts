/** One server process of the crash test, and the client's connection to it. */
import { spawn, type ChildProcess } from 'node:child_process'
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { lineParser, toLine } from './protocol.ts'
import type { Reply, Numbered, Peer, Request, ServerSettings } from './protocol.ts'

/** Both ports are below the kernel's ephemeral port range. */
export const PEER_PORT = 7100
export const CLIENT_PORT = 7200

const SERVER = join(import.meta.dirname, 'server.ts')
/** Number of bytes of a member's output to show on failure. */
const OUTPUT_TAIL_BYTES = 4000

/** Timeout for the test's own control requests. */
const CONTROL_TIMEOUT_MS = 2000

/** No response arrived, so the outcome is unknown. */
export interface NoReply {
  readonly type: 'lost'
}

/** The settings that stay the same across restarts. */
type MemberSettings = Omit<ServerSettings, 'bootstrap' | 'peers'>

export class Member {
  readonly #settings: MemberSettings
  /** Returns the peers to pass to the process when it starts. */
  readonly #peers: () => readonly Peer[]
  #child: ChildProcess | undefined
  #socket: Socket | undefined
  #isBootstrapped: boolean
  #lastRequestId = 0
  readonly #pendingRequests = new Map<number, (response: Reply | NoReply) => void>()
  /** Set if the process exited without being killed. */
  exitReason: string | undefined
  /** Whether the process is stopped by SIGSTOP. */
  isFrozen = false

  /**
   * If `isFirst` is set, the member is one of the initial members and bootstraps the group.
   * Otherwise it waits to be added.
   */
  constructor(
    settings: MemberSettings,
    options: { readonly isFirst: boolean; readonly peers: () => readonly Peer[] },
  ) {
    this.#settings = settings
    this.#isBootstrapped = !options.isFirst
    this.#peers = options.peers
  }

  get self(): Peer {
    return this.#settings.self
  }

  /** Offset of this member's ports from the base ports. */
  get portOffset(): number {
    return this.#settings.clientPort - CLIENT_PORT
  }

  get name(): string {
    return this.self.name
  }

  get isRunning(): boolean {
    return this.#child !== undefined
  }

  /** Starts the process without waiting for it to be ready. */
  start(): void {
    if (this.#child !== undefined) return
    const { directory } = this.#settings
    mkdirSync(directory, { recursive: true })
    const output = openSync(this.#outputPath, 'a')
    const settings: ServerSettings = {
      ...this.#settings,
      peers: this.#peers(),
      bootstrap: !this.#isBootstrapped,
    }
    const child = spawn(process.execPath, [SERVER, JSON.stringify(settings)], {
      stdio: ['pipe', output, output],
    })
    closeSync(output)
    this.#child = child
    this.isFrozen = false
    child.once('exit', (code, signal) => {
      // The exit is expected if `kill` has already cleared `#child`.
      if (this.#child !== child) return
      const text = this.output().slice(-OUTPUT_TAIL_BYTES)
      this.exitReason = `${this.name} exited unexpectedly (${code ?? signal}):\n${text}`
    })
  }

  /** Waits for the first successful start. From then on the member has state on disk. */
  async untilBootstrapped(): Promise<void> {
    while ((await this.request({ type: 'status' })).type !== 'status') {
      if (this.exitReason !== undefined) throw new Error(this.exitReason)
      await sleep(20)
    }
    this.#isBootstrapped = true
  }

  /** Sends SIGKILL and waits for the process to exit. */
  async kill(): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child === undefined) return
    const hasExited = child.exitCode !== null || child.signalCode !== null
    const exited = new Promise((done) => child.once('exit', done))
    child.kill('SIGKILL')
    if (!hasExited) await exited
    this.#disconnect()
  }

  freeze(): void {
    this.isFrozen = this.#child?.kill('SIGSTOP') ?? false
  }

  thaw(): void {
    this.#child?.kill('SIGCONT')
    this.isFrozen = false
  }

  /**
   * Sends a request. The response may be late, but the promise always settles when the connection
   * closes.
   */
  request(request: Request): Promise<Reply | NoReply> {
    if (this.#child === undefined) return Promise.resolve({ type: 'lost' })
    this.#socket ??= this.#connect()
    const socket = this.#socket
    this.#lastRequestId += 1
    const id = this.#lastRequestId
    return new Promise((resolve) => {
      this.#pendingRequests.set(id, resolve)
      socket.write(toLine({ id, ...request }))
    })
  }

  /** Returns the output of all of this member's processes so far. */
  output(): string {
    return readFileSync(this.#outputPath, 'utf8')
  }

  get #outputPath(): string {
    return join(this.#settings.directory, 'output.log')
  }

  #connect(): Socket {
    const { host, clientPort } = this.#settings
    const socket = connect({ host, port: clientPort, noDelay: true })
    const onResponse = ({ id, ...response }: Numbered<Reply>): void => {
      this.#pendingRequests.get(id)?.(response)
      this.#pendingRequests.delete(id)
    }
    socket.on('data', lineParser(onResponse))
    socket.on('error', () => socket.destroy())
    socket.on('close', () => {
      if (this.#socket === socket) this.#disconnect()
    })
    return socket
  }

  #disconnect(): void {
    this.#socket?.destroy()
    this.#socket = undefined
    const waiting = [...this.#pendingRequests.values()]
    this.#pendingRequests.clear()
    for (const resolve of waiting) resolve({ type: 'lost' })
  }
}

/** Sends a control request. Returns undefined if it times out. */
export async function requestWithTimeout(
  member: Member | undefined,
  request: Request,
): Promise<Reply | NoReply | undefined> {
  const timeout = sleep(CONTROL_TIMEOUT_MS).then(() => undefined)
  return await Promise.race([member?.request(request), timeout])
}
