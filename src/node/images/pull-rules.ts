/** Connects the image store's pull policy to the replicated store, in both directions. */
import { registryHost } from '../../formats/image-registry.ts'
import { canonicalTag, tryParseReference } from '../../image/oci/reference.ts'
import type { SwarmPullRules } from '../../image/swarm-interfaces.ts'
import { features } from '../../store/features.ts'
import { REPORTED_REPOSITORIES_MAX } from '../../store/report-limits.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { LOCAL_REPOSITORIES_MAX, localRepositoryId } from '../../store/tables/local-repositories.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

export class StorePullRules implements SwarmPullRules {
  readonly #store: () => StoreView | undefined

  /** `store` returns undefined while this node is not in a swarm. */
  constructor(store: () => StoreView | undefined) {
    this.#store = store
  }

  get isOffline(): boolean {
    return this.#store()?.cluster()?.spec.Offline === true
  }

  get isFull(): boolean {
    const store = this.#store()
    return store !== undefined && isFull(store)
  }

  isLocal(repository: string): boolean {
    const record = this.#store()?.get('localRepositories', localRepositoryId(repository))
    return record !== undefined || this.isFull
  }

  serviceReserving(name: string): string | undefined {
    const services = this.#store()?.list('services') ?? []
    // After a rollback, a service would run whichever image the nodes have under the name.
    const found = services.find(({ spec, previousSpec = spec }) =>
      [spec, previousSpec].some(({ TaskTemplate }) => reservedName(TaskTemplate) === name),
    )
    return found?.spec.Name
  }
}

/** Returns the next report of this node's local repositories, if the swarm lacks any of them. */
export function repositoryReports(
  store: StoreView,
  repositories: ReadonlySet<string>,
): readonly Action[] {
  if (!features(store).hubNames || isFull(store)) return []
  const ids = [...repositories]
    .map(localRepositoryId)
    .filter((id) => store.get('localRepositories', id) === undefined)
    .slice(0, REPORTED_REPOSITORIES_MAX)
  return ids.length === 0 ? [] : [{ type: 'recordRepositories', ids }]
}

/** Returns the template's canonical image name if it is short and must not mean Docker Hub. */
function reservedName({ ImageLookup: lookup, ContainerSpec }: TaskSpec): string | undefined {
  if (lookup === 'hub' || registryHost(ContainerSpec.Image) !== undefined) return undefined
  const parsed = tryParseReference(ContainerSpec.Image)
  return parsed && canonicalTag(parsed)
}

function isFull(store: StoreView): boolean {
  return store.list('localRepositories').length >= LOCAL_REPOSITORIES_MAX
}
