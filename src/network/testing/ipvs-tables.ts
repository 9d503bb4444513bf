/** Builds and compares whole IPVS tables. */
import { serviceText } from '../netlink/generic/ipvs.ts'
import { serviceDifference, type TableService, type TableOperation } from '../ipvs/table.ts'

/** Services keyed by `serviceText`. */
export type IpvsTable = ReadonlyMap<string, TableService>

export function buildTable(services: readonly TableService[]): Map<string, TableService> {
  return new Map(services.map((service) => [serviceText(service.key), service]))
}

/** Returns the operations that turn `current` into `desired`. */
export function tableDifference(current: IpvsTable, desired: IpvsTable): TableOperation[] {
  const operations: TableOperation[] = []
  for (const [text, service] of current) {
    if (!desired.has(text)) operations.push(...serviceDifference(service, undefined))
  }
  for (const [text, service] of desired) {
    operations.push(...serviceDifference(current.get(text), service))
  }
  return operations
}
