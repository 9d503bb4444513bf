/** The resource usage of nodes and their containers. Implemented by `monitoring/usage/`. */

/** Counters that only increase, until the container or the machine restarts. */
export interface UsageCounters {
  readonly cpuNs: number
  readonly receivedBytes: number
  readonly sentBytes: number
  readonly readBytes: number
  readonly writtenBytes: number
}

export interface ContainerReading extends UsageCounters {
  /** The container's ID, or the task's ID if the container belongs to a task. */
  readonly id: string
  readonly name: string
  /** Empty for a standalone container. */
  readonly serviceId: string
  /** The task's name without its ID, such as `web.1`, or the name of a standalone container. */
  readonly slot: string
  /** The time since this run of the container began, if it is known. */
  readonly ageMs?: number | undefined
  /** The working set: memory in use, without the cache that the kernel can reclaim immediately. */
  readonly memoryBytes: number
  /** 0 if there is no limit. */
  readonly memoryLimitBytes: number
}

export interface HostReading extends UsageCounters {
  readonly processors: number
  readonly memoryBytes: number
  readonly memoryLimitBytes: number
  /** Used space on the file system that holds the data directory. */
  readonly diskUsedBytes: number
  readonly diskSizeBytes: number
}

export interface NodeReading {
  /** The node's monotonic time. It can only be compared with other readings of the same node. */
  readonly atMs: number
  /** Undefined if the request named services. */
  readonly host?: HostReading | undefined
  /** The running containers. */
  readonly containers: readonly ContainerReading[]
}

export interface ReadingOptions {
  /** Restricts the reading to the tasks of these services. */
  readonly serviceIds?: readonly string[] | undefined
  readonly signal: AbortSignal
}

/** The ways in which `skein stats` can group its rows. */
export const GROUPINGS = ['service', 'task', 'node'] as const

export type Grouping = (typeof GROUPINGS)[number]

/** The figures of each point in a history, in the order in which they are stored. */
export const FIGURES = [
  'CPUPercent',
  'MemoryBytes',
  'ReceivedBytesPerSecond',
  'SentBytesPerSecond',
  'ReadBytesPerSecond',
  'WrittenBytesPerSecond',
] as const

/** Usage over an interval. A `CPUPercent` of 100 is one core. */
export type Figures = Readonly<Record<(typeof FIGURES)[number], number>>

/** The bytes that were transferred over a period, each with the figure that is its rate. */
export const TOTALS = {
  ReceivedBytes: 'ReceivedBytesPerSecond',
  SentBytes: 'SentBytesPerSecond',
  ReadBytes: 'ReadBytesPerSecond',
  WrittenBytes: 'WrittenBytesPerSecond',
} as const

export type Totals = Readonly<Record<keyof typeof TOTALS, number>>

/** The resolutions at which a node keeps its history, finest first. */
export const RESOLUTIONS = [
  { stepMinutes: 1, points: 60 },
  { stepMinutes: 10, points: 144 },
] as const

export interface HistoryQuery {
  readonly by: Grouping
  readonly stepMinutes: number
  readonly points: number
  readonly serviceIds?: readonly string[] | undefined
}

export interface Series {
  /** Empty for the node itself and for a standalone container. */
  readonly serviceId: string
  /** The slot or container. Empty for the node itself and for the sum of a service's tasks. */
  readonly name: string
  /** The {@link FIGURES} of each point, oldest point first. NaN where there is no sample. */
  readonly values: Float32Array
  readonly totals: Totals
}

export interface NodeHistory {
  readonly series: readonly Series[]
  /** False if the node runs more containers than its history can hold. */
  readonly isComplete: boolean
}

/** Measures this node or, on a manager, any node. */
export interface SwarmUsage {
  /**
   * An empty `nodeId` means this node. The response of another node is validated.
   * @throws SwarmError if the node is unreachable or runs an older release
   */
  read(nodeId: string, options: ReadingOptions): Promise<NodeReading>
  /** @throws as {@link read}, and FAILED_PRECONDITION if the node keeps no history */
  history(nodeId: string, query: HistoryQuery, signal: AbortSignal): Promise<NodeHistory>
}
