/** Measures this machine and its running containers. */
import { isUp } from '../../containers/container-state.ts'
import type {
  ContainerOperations,
  NodeContainer,
  NodeContainers,
} from '../../containers/interfaces.ts'
import type { ContainerReading, HostReading, NodeReading } from './interfaces.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { diskUsage } from '../../host/disk-space.ts'
import { HostUsage } from '../../host/host-usage.ts'
import { NS_PER_SECOND } from '../../base/numbers.ts'

interface Components {
  readonly containers: Pick<NodeContainers, 'list'>
  readonly operations: Pick<ContainerOperations, 'usage'>
  readonly clock: Clock
}

export class LocalUsage {
  readonly #components: Components
  readonly #dataDirectory: string
  readonly #host = new HostUsage()

  constructor(components: Components, dataDirectory: string) {
    this.#components = components
    this.#dataDirectory = dataDirectory
  }

  /** With `serviceIds`, only the tasks of those services are measured, and the machine is not. */
  async read(serviceIds?: readonly string[]): Promise<NodeReading> {
    const { containers, clock } = this.#components
    const wanted = containers
      .list()
      .filter((container) => isUp(container))
      .filter(({ task }) => serviceIds?.includes(task.serviceId) ?? true)
    const readings = await Promise.all(wanted.map((container) => this.#readContainer(container)))
    return {
      atMs: clock.monotonicMs(),
      host: serviceIds === undefined ? this.#readHost() : undefined,
      containers: readings.filter((reading) => reading !== undefined),
    }
  }

  /** Returns undefined if the container has not started yet, or has just exited. */
  async #readContainer(container: NodeContainer): Promise<ContainerReading | undefined> {
    const { id, name, task, local } = container
    try {
      const usage = await this.#components.operations.usage(container)
      const ageMs = this.#components.clock.wallMs() - (usage.startedMs ?? Infinity)
      const networks = Object.values(usage.networks)
      return {
        id,
        name,
        slot: local === undefined ? name.slice(0, name.lastIndexOf('.')) : name,
        serviceId: local === undefined ? task.serviceId : '',
        // The age is negative if the start is unknown, or if the clock has been set back.
        ageMs: ageMs >= 0 ? Math.round(ageMs) : undefined,
        cpuNs: usage.cpuNs,
        memoryBytes: Math.max(0, usage.memoryBytes - usage.memoryCacheBytes),
        memoryLimitBytes: usage.memoryLimitBytes ?? 0,
        receivedBytes: sum(networks, ({ received }) => received.bytes),
        sentBytes: sum(networks, ({ sent }) => sent.bytes),
        readBytes: usage.readBytes,
        writtenBytes: usage.writtenBytes,
      }
    } catch (error) {
      if (isSwarmError(error, 'FAILED_PRECONDITION')) return undefined
      throw error
    }
  }

  #readHost(): HostReading {
    const processors = [...this.#host.processors().values()]
    const memory = this.#host.memory()
    const interfaces = this.#host.interfaces()
    const disks = this.#host.disks()
    const space = diskUsage(this.#dataDirectory)
    const busySeconds = sum(processors, (cpu) => {
      return cpu.user + cpu.nice + cpu.system + cpu.irq + cpu.softirq
    })
    const memoryLimitBytes = memory.get('MemTotal') ?? 0
    return {
      processors: processors.length,
      cpuNs: busySeconds * NS_PER_SECOND,
      memoryBytes: Math.max(0, memoryLimitBytes - (memory.get('MemAvailable') ?? 0)),
      memoryLimitBytes,
      receivedBytes: sum(interfaces, ({ received }) => received.bytes),
      sentBytes: sum(interfaces, ({ sent }) => sent.bytes),
      readBytes: sum(disks, ({ readBytes }) => readBytes),
      writtenBytes: sum(disks, ({ writtenBytes }) => writtenBytes),
      diskUsedBytes: space.usedBytes,
      diskSizeBytes: space.sizeBytes,
    }
  }
}

function sum<T>(items: readonly T[], pick: (item: T) => number): number {
  return items.reduce((total, item) => total + pick(item), 0)
}
