/**
 * The only list of the replicated store's tables. Transactions, snapshots, restores, indexes and
 * watches are all derived from it. Every node holds all objects, and they only change through
 * committed transactions (`transaction.ts`). To add a table, create a file in `tables/` and append
 * a line to {@link TABLES}. Snapshots, commits and checks use that order.
 *
 * Ownership of fields: users write `spec`s (through `api/`). The leader's `control/` writes service
 * endpoints, creates tasks, and sets `desiredState`, `nodeId`, `address` and observed states up to
 * ASSIGNED. From ACCEPTED on, only the task's node writes its observed `status`, except in two
 * cases that the node cannot report: REJECTED because of a constraint, and ORPHANED when the node
 * is permanently gone. Observed and desired states only move forward. Sources: swarmkit
 * `api/objects.proto`, `api/types.proto`.
 */
import type { TableDefinition } from './table-definition.ts'
import { alerts } from './tables/alerts.ts'
import { attachments } from './tables/attachments.ts'
import { backups } from './tables/backups.ts'
import { bundles } from './tables/bundles.ts'
import { channels, rollbackPoints } from './tables/channels.ts'
import { cluster } from './tables/cluster.ts'
import { configs } from './tables/configs.ts'
import { deployKeys } from './tables/deploy-keys.ts'
import { deploymentData, deployments } from './tables/deployments.ts'
import { exposures } from './tables/exposures.ts'
import { identityAuthority } from './tables/identity-authority.ts'
import { imageCopies } from './tables/image-copies.ts'
import { imageNames } from './tables/image-names.ts'
import { keys } from './tables/keys.ts'
import { labelledTokens } from './tables/labelled-tokens.ts'
import { localRepositories } from './tables/local-repositories.ts'
import { managerKeys } from './tables/manager-keys.ts'
import { networks } from './tables/networks.ts'
import { nodes } from './tables/nodes.ts'
import { policies } from './tables/policy.ts'
import { releaseRollouts } from './tables/release-rollout.ts'
import { secrets } from './tables/secrets.ts'
import { services } from './tables/services.ts'
import { slotVolumes } from './tables/slot-volumes.ts'
import { tasks } from './tables/tasks.ts'
import { trust } from './tables/trust.ts'
import { volumes } from './tables/volumes.ts'
import { webhooks } from './tables/webhooks.ts'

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
  localRepositories,
  webhooks,
  alerts,
  policies,
  trust,
  identityAuthority,
  releaseRollouts,
  bundles,
  volumes,
  backups,
  labelledTokens,
  channels,
  rollbackPoints,
  exposures,
  deployments,
  deploymentData,
  deployKeys,
}

export type TableName = keyof typeof TABLES

type ObjectOf<D> = D extends TableDefinition<infer T> ? T : never

/** The object type of each table. */
export type Tables = { readonly [T in TableName]: ObjectOf<(typeof TABLES)[T]> }

/** An object of any table. */
export type AnyObject = Tables[TableName]

/** The secondary indexes of each table. */
export type Indexes = { readonly [T in TableName]: (typeof TABLES)[T]['indexes'] }

/** Tables by name, for code that works with any set of tables. */
export type TableDefinitions = Readonly<Record<string, TableDefinition<never>>>

/** Returns the names in `tables`, in order. */
export function tableNames(tables: TableDefinitions): readonly TableName[] {
  return Object.keys(tables) as TableName[]
}

export function definitionOf<T extends TableName>(
  tables: TableDefinitions,
  name: T,
): TableDefinition<Tables[T]> {
  return tables[name] as TableDefinition<Tables[T]>
}
