/**
 * The state of a stack before a deployment, to which a rollback returns. Release 0.4.0 stores the
 * same JSON for its channels, without the optional fields.
 */
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { versionOf } from '../../control/commands/file-rotation.ts'
import type { FileTable } from '../../control/commands/secret-commands.ts'
import { serviceState } from '../../control/state/service-state.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import type { AppliedBundle } from '../../store/tables/bundles.ts'
import { sealedContent, unsealed, type SealedContent } from '../../store/tables/secrets.ts'
import type { Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { stackFilters } from '../objects.ts'

export interface SavedFile {
  readonly id: string
  readonly name: string
  readonly labels: Labels
  /** See `FileRotation.deployed`. */
  readonly deployed: number | string
}

export interface SavedStack {
  /** The bundle that was applied, if the deployment is another bundle's. */
  readonly record: Draft<AppliedBundle> | undefined
  readonly specs: readonly ServiceSpec[]
  /** The names of the services whose saved spec had not been promoted. */
  readonly unpromoted: readonly string[]
  /** The names of the jobs and other services that had run to their end. */
  readonly completed?: readonly string[]
  /** What the deployment does, as in `create network shop_default`. The rest is an operator's. */
  readonly changes: readonly string[]
  /** See `Deployment.ownedLabels`. */
  readonly ownedLabels?: Readonly<Record<string, Labels>>
  readonly networkIds: readonly string[]
  /** The secrets and configs of the whole swarm, because a deployment can adopt one. */
  readonly files: Readonly<Record<FileTable, readonly SavedFile[]>>
}

export interface StackAccess {
  readonly name: string
  /** The decrypted store. */
  readonly store: StoreView
  readonly api: SwarmApi
}

export async function currentStack(
  { api, store, name }: StackAccess,
  rest: Pick<SavedStack, 'record' | 'changes'>,
): Promise<SavedStack> {
  const query = filterQuery(stackFilters(name))
  const [services, networks] = await Promise.all([api.services(query), api.networks(query)])
  const filesOf = (table: FileTable): SavedFile[] =>
    store.list(table).map((file) => ({
      id: file.id,
      name: file.spec.Name,
      labels: file.spec.Labels ?? {},
      deployed: file.rotation?.deployed ?? versionOf(file),
    }))
  const completed = services.filter(({ ID }) => hasCompleted(store, ID))
  return {
    ...rest,
    networkIds: networks.map(({ Id }) => Id),
    specs: services.map(({ Spec }) => Spec),
    unpromoted: services.filter(({ SkeinCanary }) => SkeinCanary).map(({ Spec }) => Spec.Name),
    completed: completed.map(({ Spec }) => Spec.Name),
    files: { secrets: filesOf('secrets'), configs: filesOf('configs') },
  }
}

/** Whether a service has run to its end, and is not started again by itself. */
export function hasCompleted(store: StoreView, id: string): boolean {
  const service = store.get('services', id)
  if (service === undefined || service.scheduleStatus !== undefined) return false
  const { isFinished, desired } = serviceState(store, service)
  return isFinished && desired > 0
}

export function sealStack(saved: SavedStack): SealedContent {
  return unsealed(deflateRawSync(JSON.stringify(saved)))
}

/** @throws UNAVAILABLE while this manager lacks the data key */
export function unsealStack(point: SealedContent): SavedStack {
  return JSON.parse(inflateRawSync(sealedContent(point)).toString()) as SavedStack
}
