/**
 * The tables of the replicated store, and the only list of them: transactions, snapshots, restores,
 * indexes and watching follow from it. Every node holds all objects; they change only through
 * committed transactions (`transaction.ts`). A new table is one file in `tables/` and one line at
 * the end of {@link TABLES}, whose order is that of snapshots, commits and checks.
 *
 * Who may write what: users write `spec`s (through `api/`); the leader's `control/` writes
 * services' endpoints, creates tasks, sets `desiredState`, `nodeId`, `address`, and observed states
 * up to ASSIGNED; the node that holds a task writes its observed `status` from ACCEPTED on, and
 * nobody else does, but for two cases that its node cannot report: REJECTED by a constraint,
 * ORPHANED when the node is gone for good. Observed and desired states only grow.
 * Source: swarmkit `api/objects.proto`, `api/types.proto`.
 */
import type { TableDefinition } from './table-definition.ts'
import { attachments } from './tables/attachments.ts'
import { cluster } from './tables/cluster.ts'
import { configs } from './tables/configs.ts'
import { imageCopies } from './tables/image-copies.ts'
import { imageNames } from './tables/image-names.ts'
import { keys } from './tables/keys.ts'
import { managerKeys } from './tables/manager-keys.ts'
import { networks } from './tables/networks.ts'
import { nodes } from './tables/nodes.ts'
import { secrets } from './tables/secrets.ts'
import { services } from './tables/services.ts'
import { slotVolumes } from './tables/slot-volumes.ts'
import { tasks } from './tables/tasks.ts'

/** Every table by its name. */
export const TABLES = {
  cluster,
  nodes,
  networks,
  services,
  tasks,
  imageNames,
  keys,
  managerKeys,
  imageCopies,
  secrets,
  configs,
  attachments,
  slotVolumes,
}

/** The name of a table. */
export type TableName = keyof typeof TABLES

type ObjectOf<D> = D extends TableDefinition<infer T> ? T : never

/** What is in each table. */
export type Tables = { readonly [T in TableName]: ObjectOf<(typeof TABLES)[T]> }

/** An object of any table. */
export type AnyObject = Tables[TableName]

/** The secondary indexes of each table. */
export type Indexes = { readonly [T in TableName]: (typeof TABLES)[T]['indexes'] }

/** Tables by name, for code that serves any list of them. */
export type TableDefinitions = Readonly<Record<string, TableDefinition<never>>>

/** The names in `tables`, in their order. */
export function tableNames(tables: TableDefinitions): readonly TableName[] {
  return Object.keys(tables) as TableName[]
}

/** The definition of one table in `tables`. */
export function definitionOf<T extends TableName>(
  tables: TableDefinitions,
  name: T,
): TableDefinition<Tables[T]> {
  return tables[name] as TableDefinition<Tables[T]>
}
