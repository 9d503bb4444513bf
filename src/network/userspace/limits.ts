/**
 * Limits of the userspace driver, each with its unit, reason and overflow behaviour. The driver's
 * options can override them, as the tests do.
 */
import { readFileSync } from 'node:fs'
import { UDP_TIMEOUT_S } from '../late-replies.ts'

/** The driver's resource limits and timeouts. */
export interface UserspaceLimits {
  /**
   * Maximum number of proxied TCP connections on the node. Each holds two sockets and uses 7 KiB
   * when idle, or up to about 256 KiB of buffers. At the limit, new clients are reset. A low open
   * file limit reduces it; see {@link connectionLimitFor}.
   */
  readonly connectionsMax: number
  /** Timeout for dialling one backend before trying the next. */
  readonly dialTimeoutMs: number
  /** Maximum number of backends to try before resetting the client. */
  readonly dialTriesMax: number
  /** How long a backend that could not be dialled is avoided while others exist. */
  readonly cooldownMs: number
  /** How long a client has to read the rest of a response after its backend is removed. */
  readonly flushMs: number
  /** A UDP session expires after this long without a datagram in either direction. */
  readonly udpIdleMs: number
  /** Replaces `udpIdleMs` on port 53, where every query opens a session. */
  readonly dnsIdleMs: number
  /**
   * Maximum number of UDP sessions per virtual server. At the limit, the least recently used
   * session is closed.
   */
  readonly udpSessionsMax: number
  /** Maximum number of datagrams queued while a session connects. Further ones are dropped. */
  readonly udpPendingMax: number
}

/** The default limits. */
export const USERSPACE_LIMITS: UserspaceLimits = {
  connectionsMax: 16_384,
  dialTimeoutMs: 3_000,
  dialTriesMax: 8,
  cooldownMs: 2_000,
  flushMs: 10_000,
  udpIdleMs: UDP_TIMEOUT_S * 1_000,
  dnsIdleMs: 90_000,
  udpSessionsMax: 4_096,
  udpPendingMax: 16,
}

/** File descriptors reserved for the rest of the daemon, capped at half of the limit. */
const FILES_RESERVED = 2_048
const SOCKETS_PER_CONNECTION = 2

/**
 * Returns the connection limit for a process that may open `fileLimit` files. A flood of clients
 * must not starve the log, the store or the mesh of descriptors.
 */
export function connectionLimitFor(fileLimit: number): number {
  const reserved = Math.min(FILES_RESERVED, fileLimit / 2)
  const affordable = Math.floor((fileLimit - reserved) / SOCKETS_PER_CONNECTION)
  return Math.min(USERSPACE_LIMITS.connectionsMax, affordable)
}

/** Returns this process's open file limit, or `Infinity` if it is unknown. */
export function openFileLimit(): number {
  let text: string
  try {
    text = readFileSync('/proc/self/limits', 'utf8')
  } catch {
    return Infinity
  }
  const soft = /^Max open files +(\d+)/m.exec(text)?.[1]
  return soft === undefined ? Infinity : Number(soft)
}

/** Idle time before the kernel sends TCP keepalive probes. */
export const KEEP_ALIVE_DELAY_MS = 60_000

/** Counts connections against a limit that all virtual servers share. */
export class ConnectionBudget {
  readonly #max: number
  #inUse = 0
  #onIdle: (() => void) | undefined

  constructor(max: number) {
    this.#max = max
  }

  /** Number of open connections. */
  get inUse(): number {
    return this.#inUse
  }

  /** Reserves a connection. Returns false if the limit has been reached. */
  tryAcquire(): boolean {
    if (this.#inUse >= this.#max) return false
    this.#inUse += 1
    return true
  }

  release(): void {
    this.#inUse -= 1
    if (this.#inUse === 0) this.#onIdle?.()
  }

  /** Resolves once no connections are open. */
  untilIdle(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#inUse === 0) resolve()
      else this.#onIdle = resolve
    })
  }
}
