/**
 * Reads and writes the IPVS table of a namespace. Long operations yield to the event loop every few
 * milliseconds.
 *
 * The table has no transactions, and its dumps have no consistency marker. It must therefore have a
 * single writer, which compares its in-memory model with the actual table, especially after an
 * error.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Native } from '../../host/addon.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { resolveFamily } from '../netlink/generic/generic.ts'
import { IPVS_FAMILY } from '../netlink/generic/ipvs-layout.ts'
import {
  deleteDestination,
  deleteService,
  dumpDestinations,
  dumpServices,
  getService,
  newDestination,
  newService,
  serviceText,
  setDestination,
  setService,
  type ServiceKey,
} from '../netlink/generic/ipvs.ts'
import { decodeDestination, decodeService } from '../netlink/generic/ipvs-reply.ts'
import type { KernelDestination, KernelService } from '../netlink/generic/ipvs-reply.ts'
import { isNetlinkError, type NetlinkError } from '../netlink/netlink-error.ts'
import { tableService } from './table.ts'
import type { TableDestination, TableOperation, TableService } from './table.ts'
import type { TimeSlices } from '../../base/time-slices.ts'

/** Operations per batch. Preparing or sending a batch takes about a millisecond. */
const OPERATIONS_PER_BATCH = 96

/** An operation that the kernel rejected. */
export interface OperationFailure {
  readonly operation: TableOperation
  readonly error: NetlinkError
}

/** A service read from the kernel, with its destinations and counters. */
export interface ListedService {
  readonly service: KernelService
  readonly destinations: readonly KernelDestination[]
}

interface KernelTableOptions {
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
}

interface KernelTableComponents {
  readonly native: Native
  readonly slices: TimeSlices
}

/** A namespace's IPVS table. */
export class KernelTable implements AsyncDisposable {
  readonly #socket: NetlinkSocket
  /** ID of the generic netlink family. */
  readonly #family: number
  readonly #slices: TimeSlices

  private constructor(socket: NetlinkSocket, family: number, slices: TimeSlices) {
    this.#socket = socket
    this.#family = family
    this.#slices = slices
  }

  /** Opens the table, loading the IPVS module. @throws NetlinkError ENOENT if there is no IPVS */
  static async open(
    components: KernelTableComponents,
    options: KernelTableOptions = {},
  ): Promise<KernelTable> {
    const socket = await NetlinkSocket.open(components.native, { protocol: 'generic', ...options })
    try {
      const { id } = await resolveFamily(socket, IPVS_FAMILY)
      return new KernelTable(socket, id, components.slices)
    } catch (error) {
      socket.close()
      throw error
    }
  }

  /**
   * Reads the services that match `shouldList`.
   *
   * @yields a service with its destinations
   * @throws NetlinkError
   */
  async *list(shouldList: (key: ServiceKey) => boolean): AsyncGenerator<ListedService> {
    for (const message of await this.#socket.dump(dumpServices(this.#family))) {
      await this.#slices.maybeYield()
      const service = decodeService(message)
      if (!shouldList(service.key)) continue
      const found = await this.#socket.dump(dumpDestinations(this.#family, service.key))
      yield { service, destinations: found.map(decodeDestination) }
    }
  }

  /** Collects {@link list} into a table for comparison. @throws NetlinkError */
  async read(shouldList: (key: ServiceKey) => boolean): Promise<Map<string, TableService>> {
    const table = new Map<string, TableService>()
    for await (const { service, destinations } of this.list(shouldList)) {
      const { key, options } = service
      table.set(serviceText(key), tableService(key, options, destinations.map(tableDestination)))
    }
    return table
  }

  /** Whether a service exists. @throws NetlinkError */
  async has(key: ServiceKey): Promise<boolean> {
    try {
      await this.#socket.request(getService(this.#family, key))
      return true
    } catch (error) {
      if (isNetlinkError(error, 'ESRCH')) return false
      throw error
    }
  }

  /** Reads one service and its destinations, or undefined if it is missing. @throws NetlinkError */
  async readService(key: ServiceKey): Promise<TableService | undefined> {
    try {
      const [message] = await this.#socket.request(getService(this.#family, key))
      if (message === undefined) return undefined
      const { options } = decodeService(message)
      const found = await this.#socket.dump(dumpDestinations(this.#family, key))
      const destinations = found.map((each) => tableDestination(decodeDestination(each)))
      return tableService(key, options, destinations)
    } catch (error) {
      if (isNetlinkError(error, 'ESRCH')) return undefined
      throw error
    }
  }

  /**
   * Applies the operations in order. Each one succeeds or fails independently.
   * @throws NetlinkError if the outcome is unknown, in which case the table must be read again
   */
  async write(operations: readonly TableOperation[]): Promise<OperationFailure[]> {
    const failures: OperationFailure[] = []
    for (let start = 0; start < operations.length; start += OPERATIONS_PER_BATCH) {
      const batch = operations.slice(start, start + OPERATIONS_PER_BATCH)
      const requests = batch.map((operation) => buildRequest(this.#family, operation))
      for (const { index, error } of await this.#socket.batch(requests)) {
        const operation = batch[index]
        if (operation !== undefined) failures.push({ operation, error })
      }
    }
    return failures
  }

  close(): void {
    this.#socket.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#socket[Symbol.asyncDispose]()
  }
}

/** Converts a kernel destination to the form used for desired state. We never use `bypass`. */
function tableDestination(destination: KernelDestination): TableDestination {
  const { key, forwarding, weight, upperThreshold, lowerThreshold, tunnel } = destination
  const options = {
    forwarding: forwarding === 'bypass' ? 'local' : forwarding,
    weight,
    upperThreshold,
    lowerThreshold,
    ...withoutUndefined({ tunnel }),
  } as const
  return { key, options }
}

function buildRequest(family: number, operation: TableOperation): NetlinkRequest {
  const { service } = operation
  switch (operation.type) {
    case 'newService':
      return newService(family, service)
    case 'setService':
      return setService(family, service)
    case 'deleteService':
      return deleteService(family, service.key)
    case 'newDestination':
      return newDestination(family, { service: service.key, ...operation.destination })
    case 'setDestination':
      return setDestination(family, { service: service.key, ...operation.destination })
    case 'deleteDestination':
      return deleteDestination(family, { service: service.key, key: operation.destination.key })
    default:
      return operation satisfies never
  }
}
