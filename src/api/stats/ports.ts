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
  /** For a task's container, this is the task's ID. */
  readonly id: string
  readonly name: string
  /** Empty for a standalone container. */
  readonly serviceId: string
  /** The working set: memory in use, without the cache that the kernel can reclaim at once. */
  readonly memoryBytes: number
  /** 0 if there is no limit. */
  readonly memoryLimitBytes: number
}

export interface HostReading extends UsageCounters {
  readonly processors: number
  readonly memoryBytes: number
  readonly memoryLimitBytes: number
  /** Of the file system that holds the data directory. */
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

/** Measures this node or, on a manager, any node. */
export interface SwarmUsage {
  /**
   * An empty `nodeId` stands for this node. The response of another node is validated.
   * @throws SwarmError if the node is unreachable or runs an older release
   */
  read(nodeId: string, options: ReadingOptions): Promise<NodeReading>
}
