/**
 * Reconciles the kernel's IPVS table with the desired services, using an in-memory model of the
 * services that we own.
 *
 * Invariants: the model of a service is trusted only while every operation on it since the last
 * read has succeeded. After a rejected operation the service is read again, and after a lost
 * response the whole table is read again. The next attempt then computes the remaining work, so
 * nothing is repeated blindly, and a permanently rejected service does not affect the others.
 * Services that other programs created are not in the model, so no operation refers to them.
 */
import { serviceText, type ServiceKey } from '../netlink/generic/ipvs.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import type { KernelTable, ListedService, OperationFailure } from './kernel-table.ts'
import { serviceDifference, type TableOperation, type TableService } from './table.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import type { DesiredPlacements } from './desired-placements.ts'

/** Maximum attempts per call. A failure that happens three times is not transient. */
const ATTEMPTS_MAX = 3

interface TableReconcilerComponents {
  readonly table: KernelTable
  readonly desired: DesiredPlacements
  readonly slices: TimeSlices
  /** Whether we may change or delete a service in the kernel. */
  readonly isOurs: (key: ServiceKey) => boolean
}

/** Error messages for the servers that the kernel rejected, by server ID. */
export type Rejections = ReadonlyMap<string, string>

/** The result of {@link TableReconciler.reconcile}. */
interface ReconcileResult {
  /** Number of operations sent. */
  readonly repaired: number
  readonly rejected: Rejections
}

/** Reconciles the table. Calls must not overlap. */
export class TableReconciler {
  readonly #components: TableReconcilerComponents
  /** Our services in the kernel, by `serviceText`. Undefined if the table must be read again. */
  #model: Map<string, TableService> | undefined
  /** Services whose model is no longer trusted, by `serviceText`. */
  readonly #untrusted = new Map<string, ServiceKey>()
  /** Services that changed since the last reconciliation. */
  readonly #dirty = new Set<string>()

  constructor(components: TableReconcilerComponents) {
    this.#components = components
  }

  /** Marks services as changed until the next reconciliation. */
  markDirty(changed: ReadonlySet<string>): void {
    for (const text of changed) this.#dirty.add(text)
  }

  /** Reconciles the changed services, or all of them after a full read. @throws NetlinkError */
  async reconcile(): Promise<ReconcileResult> {
    let repaired = 0
    let failures: readonly OperationFailure[] = []
    for (let attempt = 1; attempt <= ATTEMPTS_MAX; attempt += 1) {
      try {
        const operations = await this.#computeOperations()
        repaired += operations.length
        failures = await this.#write(operations)
      } catch (error) {
        this.#model = undefined
        const isResponseLost = isNetlinkError(error, 'ENOBUFS', 'ETIMEDOUT', 'EINTR')
        if (!isResponseLost || attempt === ATTEMPTS_MAX) throw error
        continue
      }
      if (failures.length === 0) break
    }
    return { repaired, rejected: this.#collectRejections(failures) }
  }

  /** Reads the table and reconciles all services. @throws NetlinkError */
  check(): Promise<ReconcileResult> {
    this.#model = undefined
    return this.reconcile()
  }

  /** Whether the table has been flushed, judging by one of our services. @throws NetlinkError */
  async wasFlushed(): Promise<boolean> {
    const [sample] = this.#model?.values() ?? []
    return sample !== undefined && !(await this.#components.table.has(sample.key))
  }

  /** Lists our services with their counters. @throws NetlinkError */
  list(): AsyncIterable<ListedService> {
    return this.#components.table.list(this.#components.isOurs)
  }

  close(): Promise<void> {
    return this.#components.table[Symbol.asyncDispose]()
  }

  async #computeOperations(): Promise<readonly TableOperation[]> {
    const { desired, table, slices, isOurs } = this.#components
    let keys: Iterable<string> = this.#dirty
    const model = this.#model ?? (await table.read(isOurs))
    if (this.#model === undefined) keys = new Set([...model.keys(), ...desired.serviceKeys()])
    else await this.#rereadUntrusted(model)
    this.#model = model
    this.#untrusted.clear()
    const operations: TableOperation[] = []
    for (const text of keys) {
      operations.push(...serviceDifference(model.get(text), desired.service(text)))
      await slices.maybeYield()
    }
    return operations
  }

  async #rereadUntrusted(model: Map<string, TableService>): Promise<void> {
    for (const [text, key] of this.#untrusted) {
      const service = await this.#components.table.readService(key)
      if (service === undefined) model.delete(text)
      else model.set(text, service)
    }
  }

  async #write(operations: readonly TableOperation[]): Promise<readonly OperationFailure[]> {
    const model = this.#model
    // The model is invalid until the write completes.
    this.#model = undefined
    const failures = await this.#components.table.write(operations)
    if (model === undefined) return failures
    for (const { operation } of failures) {
      const { key } = operation.service
      this.#untrusted.set(serviceText(key), key)
    }
    for (const { key } of new Set(operations.map(({ service }) => service))) {
      const text = serviceText(key)
      const desiredService = this.#components.desired.service(text)
      if (desiredService === undefined) model.delete(text)
      else model.set(text, desiredService)
    }
    this.#model = model
    this.#dirty.clear()
    for (const text of this.#untrusted.keys()) this.#dirty.add(text)
    return failures
  }

  #collectRejections(failures: readonly OperationFailure[]): Rejections {
    const rejected = new Map<string, string>()
    for (const { operation, error } of failures) {
      const text = serviceText(operation.service.key)
      const id = this.#components.desired.serverOf(text) ?? text
      if (!rejected.has(id)) rejected.set(id, error.message)
    }
    return rejected
  }
}
