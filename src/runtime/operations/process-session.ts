/** A program in a container whose streams somebody holds, as `exec` and `attach` give it. */
import type { Readable, Writable } from 'node:stream'

/** Of a terminal, in characters. */
export interface TerminalSize {
  readonly rows: number
  readonly columns: number
}

/** See the module. Whoever has it reads both outputs to their end. */
export interface ProgramSession {
  /** What the program reads; its end is the program's. */
  readonly input: Writable
  /** With a terminal all that it writes. */
  readonly output: Readable
  /** Undefined with a terminal. */
  readonly errors: Readable | undefined
  /**
   * The holder has gone. A program with a terminal of its own is told by SIGHUP; others go on, and
   * what they write is lost.
   */
  hangUp(): void
}

/** A program that was started beside a container's first one. */
export interface ExtraProgram extends ProgramSession {
  /** Does nothing without a terminal. */
  resize(size: TerminalSize): void
  /** On this host; undefined: not known, or it never ran. */
  pid(): number | undefined
  /** 126 and 127: it could not be run, as a shell says it. */
  readonly exitCode: Promise<number>
}

/** What to run beside a container's first program. */
export interface ExtraProgramRequest {
  readonly argv: readonly string[]
  /** `NAME=value`, besides the container's own. */
  readonly env: readonly string[]
  /** Absolute; absent: the container's own. */
  readonly cwd?: string | undefined
  /** As `USER:GROUP`; absent: the container's own. */
  readonly user?: string | undefined
  /** With all rights that the daemon can give. */
  readonly isPrivileged: boolean
  /** Absent: it gets pipes. */
  readonly terminal?: TerminalSize | undefined
  /** `none`: nobody holds its streams, and it goes on without the daemon. */
  readonly streams: 'all' | 'output' | 'none'
}

/** What a container takes of its node. */
export interface ContainerUsage {
  readonly cpuNs: number
  readonly cpuUserNs: number
  readonly cpuSystemNs: number
  readonly memoryBytes: number
  /** Of `memoryBytes`, what the kernel can take back at once. */
  readonly memoryCacheBytes: number
  /** Undefined: no limit. */
  readonly memoryLimitBytes?: number | undefined
  readonly processes: number
  readonly readBytes: number
  readonly writtenBytes: number
  /** By device of the container; none where it has its node's network. */
  readonly networks: Readonly<Record<string, NetworkUsage>>
}

/** Of one device, from the container's side. */
export interface NetworkUsage {
  readonly received: TrafficCount
  readonly sent: TrafficCount
}

/** Since the device is there. */
export interface TrafficCount {
  readonly bytes: number
  readonly packets: number
  readonly errors: number
  readonly dropped: number
}

/** Exit code of a program that cannot be run, as in shells. */
export const NOT_RUNNABLE = 126
