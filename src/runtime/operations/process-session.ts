/** The types through which `exec` and `attach` expose a container process's streams. */
import type { Readable, Writable } from 'node:stream'
import type { InterfaceTraffic } from '../../host/host-usage.ts'

/** Terminal size in characters. */
export interface TerminalSize {
  readonly rows: number
  readonly columns: number
}

/** A client's connection to a process. The caller must read both output streams to the end. */
export interface ProcessSession {
  /** The process's stdin. Ending this stream closes stdin. */
  readonly input: Writable
  /** The process's stdout, or all of its output if it has a terminal. */
  readonly output: Readable
  /** The process's stderr. Undefined if it has a terminal. */
  readonly errors: Readable | undefined
  /** The wall time from which the output is delivered, if the log has exact times to compare. */
  readonly attachedAtMs?: number
  /**
   * Disconnects the client. A process with its own terminal receives SIGHUP. Other processes keep
   * running, and their output is discarded.
   */
  hangUp(): void
}

/** An additional process that was started in a running container. */
export interface ExecProcess extends ProcessSession {
  /** Resizes the process's terminal. Does nothing if it has none. */
  resize(size: TerminalSize): void
  /** The host PID, or undefined if it is not known. */
  pid(): number | undefined
  /** As in shells, 126 and 127 mean that the command could not be run. */
  readonly exitCode: Promise<number>
}

/** A request to start an exec process. */
export interface ExecProcessRequest {
  readonly argv: readonly string[]
  /** `NAME=value` entries to add to the container's environment. */
  readonly env: readonly string[]
  /** An absolute path. Defaults to the container's working directory. */
  readonly cwd?: string | undefined
  /** `USER:GROUP`. Defaults to the container's user. */
  readonly user?: string | undefined
  /** The container's additional groups, which also apply to `user`. */
  readonly groups?: readonly string[] | undefined
  /** Run with all the capabilities that the daemon can grant. */
  readonly isPrivileged: boolean
  /** The size of the terminal to allocate. If undefined, the process gets pipes instead. */
  readonly terminal?: TerminalSize | undefined
  /** Which streams to connect. With `none`, the process runs detached and outlives the daemon. */
  readonly streams: 'all' | 'output' | 'none'
}

/** A container's resource usage. */
export interface ContainerUsage {
  readonly cpuNs: number
  readonly cpuUserNs: number
  readonly cpuSystemNs: number
  /** Undefined if there is no limit. */
  readonly cpuLimit?: CpuLimit | undefined
  readonly memoryBytes: number
  /** The part of `memoryBytes` that the kernel can reclaim immediately. */
  readonly memoryCacheBytes: number
  readonly memoryAnonymousBytes?: number | undefined
  /** The whole page cache, including the part that is in active use. */
  readonly memoryFileBytes?: number | undefined
  /** Undefined if there is no limit. */
  readonly memoryLimitBytes?: number | undefined
  readonly processes: number
  readonly readBytes: number
  readonly writtenBytes: number
  /**
   * Traffic per interface. Empty if the container uses the host's network. It is read on first
   * access, and is not copied by spreading the object.
   */
  readonly networks: Readonly<Record<string, NetworkUsage>>
  /** The wall time at which this run began, from which the counters count. */
  readonly startedMs?: number | undefined
  readonly isFrozen?: boolean
}

/** A CPU limit, and how often the container has reached it. */
export interface CpuLimit {
  /** CPU time allowed in each period. */
  readonly quotaUs: number
  readonly periodUs: number
  /** Number of periods in which the container ran. */
  readonly periods: number
  readonly throttledPeriods: number
  readonly throttledNs: number
}

/** Traffic on one interface, as seen from the container. */
export interface NetworkUsage {
  readonly received: TrafficCount
  readonly sent: TrafficCount
}

/** Totals since the interface was created. */
export type TrafficCount = InterfaceTraffic
