/**
 * Saves the state of a stack before an update, and returns to it. A service's own rollback is not
 * enough, because an update also adds and removes services, and rotates secrets and configs. Every
 * step compares the swarm with the saved state, so an interrupted rollback can be repeated.
 */
import { isDeepStrictEqual } from 'node:util'
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import type { ObjectChangeJson } from '../../../api/dry-run/prediction-json.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import { defined } from '../../../base/assert.ts'
import { delay } from '../../../base/clock.ts'
import { filterQuery } from '../../../client/swarm-api.ts'
import {
  switchVersion,
  versionOf,
  withCurrentVersions,
} from '../../../control/commands/file-rotation.ts'
import {
  nounOf,
  rewriteFile,
  type FileTable,
  type StoredFile,
} from '../../../control/commands/secret-commands.ts'
import { SECRET_AND_CONFIG_KINDS, fetchStackObjects, stackFilters } from '../../../stack/objects.ts'
import { portsOf, withoutPorts } from '../../../stack/port-conflicts.ts'
import { STACK_LABEL, type Labels, type ServiceSpec } from '../../../store/specs/spec.ts'
import { bundleId, type AppliedBundle } from '../../../store/tables/bundles.ts'
import { sealedContent, unsealed, type SealedContent } from '../../../store/tables/secrets.ts'
import { putAction, type Action, type Draft } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import { awaitServices } from './convergence.ts'
import type { Session } from './session.ts'
import { isRejection } from './setback.ts'

/** A service may need a port that the leader has yet to take from another one. */
const ROUNDS_MAX = 5
const ROUND_DELAY_MS = 1_000

/** The saved images have their digests, and resolving them could contact a registry. */
const AS_SAVED = { noResolveImage: '1' }

interface SavedFile {
  readonly id: string
  readonly name: string
  readonly labels: Labels
  /** See `FileRotation.deployed`. */
  readonly deployed: number | string
}

interface SavedStack {
  readonly record: Draft<AppliedBundle> | undefined
  readonly specs: readonly ServiceSpec[]
  /** The names of the services whose saved spec had not been promoted. */
  readonly unpromoted: readonly string[]
  /** What the update does, as in `create network shop_default`. The rest is the operator's work. */
  readonly changes: readonly string[]
  readonly networkIds: readonly string[]
  /** Those of the whole swarm, because a deployment can adopt one. */
  readonly files: Readonly<Record<FileTable, readonly SavedFile[]>>
}

/**
 * Resolves to a function that derives the actions. An interrupted update keeps its saved state,
 * even if it continues with another bundle.
 */
export async function saveRollbackPoint(
  session: Session,
  predicted: readonly ObjectChangeJson[],
): Promise<() => Action[]> {
  const { store, id } = session
  const earlier = store.get('rollbackPoints', id)
  const saved = earlier === undefined ? await currentStack(session) : savedStack(earlier)
  const added = predicted.map(({ Action, Kind, Name }) => `${Action} ${Kind} ${Name}`)
  const changes = [...new Set([...saved.changes, ...added])]
  const object = { id, ...unsealed(deflateRawSync(JSON.stringify({ ...saved, changes }))) }
  return () => [putAction('rollbackPoints', object, store.get('rollbackPoints', id))]
}

async function currentStack({ api, store, name, applied }: Session): Promise<SavedStack> {
  const { services, networks } = await fetchStackObjects(api, name)
  const filesOf = (table: FileTable): SavedFile[] =>
    store.list(table).map((file) => ({
      id: file.id,
      name: file.spec.Name,
      labels: file.spec.Labels ?? {},
      deployed: file.rotation?.deployed ?? versionOf(file),
    }))
  return {
    record: applied && withoutMeta(applied),
    networkIds: networks.map(({ Id }) => Id),
    specs: services.map(({ Spec }) => Spec),
    unpromoted: services.filter(({ SkeinCanary }) => SkeinCanary).map(({ Spec }) => Spec.Name),
    changes: [],
    files: { secrets: filesOf('secrets'), configs: filesOf('configs') },
  }
}

function savedStack(point: SealedContent): SavedStack {
  return JSON.parse(inflateRawSync(sealedContent(point)).toString()) as SavedStack
}

function withoutMeta({ meta: _meta, ...record }: AppliedBundle): Draft<AppliedBundle> {
  return record
}

/** Undoes the update to the bundle `digest`. Resolves to what could not be restored. */
export function rollBack(session: Session, digest: string): Promise<readonly string[]> {
  return new Rollback(session).run(digest)
}

class Rollback {
  readonly #session: Session
  readonly #saved: SavedStack
  /** By the name of the object. */
  readonly #faults = new Map<string, string>()

  constructor(session: Session) {
    const point = defined(session.store.get('rollbackPoints', session.id), 'the rollback point')
    this.#session = session
    this.#saved = savedStack(point)
  }

  async run(digest: string): Promise<readonly string[]> {
    const session = this.#session
    const { record, specs, unpromoted } = this.#saved
    if (![digest, record?.digest].includes(session.applied?.digest))
      return ['another bundle has been applied by hand']
    // The policy accepts the images of the recorded bundle.
    await session.write(() => restoreRecord(session, record))
    for (const table of SECRET_AND_CONFIG_KINDS) {
      for (const file of this.#saved.files[table]) {
        await session.write(() => restoreContent(session, table, file))
        await session.write(() => restoreLabels(session, table, file))
      }
    }
    await this.#restoreServices()
    const names = new Set(specs.map(({ Name }) => Name)).difference(new Set(unpromoted))
    const ids = (await this.#services()).flatMap(({ ID, Spec }) => (names.has(Spec.Name) ? ID : []))
    const failure = await awaitServices(session, ids, { isRollback: true })
    await this.#removeAddedObjects()
    return [...(failure === undefined ? [] : [failure.reason]), ...this.#faults.values()]
  }

  #wasPredicted(action: ObjectChangeJson['Action'], kind: string, name: string): boolean {
    return this.#saved.changes.includes(`${action} ${kind} ${name}`)
  }

  #services(): Promise<ServiceJson[]> {
    const { api, name } = this.#session
    return api.services(filterQuery(stackFilters(name)))
  }

  async #restoreServices(): Promise<void> {
    const { store, components } = this.#session
    let pending = this.#saved.specs.map((spec) => withCurrentVersions(store, spec))
    for (const { ID, Spec } of await this.#services()) {
      if (pending.some(({ Name }) => Name === Spec.Name)) continue
      if (this.#wasPredicted('create', 'service', Spec.Name)) await this.#remove(`/services/${ID}`)
    }
    for (let round = 1; pending.length > 0 && round <= ROUNDS_MAX; round++) {
      if (round > 1) await delay(components.clock, ROUND_DELAY_MS, components.signal)
      for (const spec of pending) await this.#attempt(spec.Name, () => this.#restoreService(spec))
      pending = pending.filter(({ Name }) => this.#faults.has(Name))
      // Two services that have swapped ports would wait for each other.
      if (round === 2) for (const spec of pending) await this.#releasePorts(spec)
    }
  }

  async #restoreService(spec: ServiceSpec): Promise<void> {
    const { api } = this.#session
    const current = (await this.#services()).find(({ Spec }) => Spec.Name === spec.Name)
    if (current === undefined) {
      if (this.#wasPredicted('remove', 'service', spec.Name))
        await api.createService(spec, {}, AS_SAVED)
      return
    }
    const isStuck = current.UpdateStatus?.State.endsWith('paused') === true
    if (isStuck || !isDeepStrictEqual(current.Spec, spec)) {
      // A real rollback follows `rollback_config`.
      const isPrevious = isDeepStrictEqual(current.PreviousSpec, spec)
      await api.updateService(current, spec, {}, isPrevious ? { rollback: 'previous' } : AS_SAVED)
    }
    // An ordinary update begins with canaries, which would leave the failed version on other nodes.
    const { ID: id, SkeinCanary: canary } = await api.service(current.ID)
    if (canary === undefined || this.#saved.unpromoted.includes(spec.Name)) return
    const promotion = { parameters: { id }, query: { force: '1' } }
    await api.client.request('POST /skein/services/{id}/promote', promotion)
  }

  async #releasePorts(spec: ServiceSpec): Promise<void> {
    const current = (await this.#services()).find(({ Spec }) => Spec.Name === spec.Name)
    if (current === undefined || !this.#faults.get(spec.Name)?.includes('port')) return
    const portless = withoutPorts(spec, portsOf(spec))
    await this.#attempt(`ports of ${spec.Name}`, () =>
      this.#session.api.updateService(current, portless, {}, AS_SAVED),
    )
  }

  /** A secret's failed version must go, or a later deployment would count its value as replaced. */
  async #removeAddedObjects(): Promise<void> {
    const { api, store, name } = this.#session
    for (const table of SECRET_AND_CONFIG_KINDS) {
      const saved = this.#saved.files[table]
      const isDeployed = ({ spec, rotation }: StoredFile): boolean =>
        (['create', 'update'] as const).some((action) =>
          this.#wasPredicted(action, nounOf(table), rotation?.name ?? spec.Name),
        )
      const added = store
        .list(table)
        .filter((file) => isInStack(file, name) && isDeployed(file))
        .filter(({ id, spec }) => !saved.some((file) => file.id === id || file.name === spec.Name))
      for (const { id } of added) await this.#remove(`/${table}/${id}`)
    }
    for (const { Id, Name } of await api.networks(filterQuery(stackFilters(name)))) {
      if (this.#saved.networkIds.includes(Id)) continue
      if (this.#wasPredicted('create', 'network', Name)) await this.#remove(`/networks/${Id}`)
    }
  }

  #remove(path: string): Promise<void> {
    return this.#attempt(path, () => this.#session.api.client.call('DELETE', path))
  }

  /** Notes a rejection and continues. An outage ends the pass, which is then retried. */
  async #attempt(subject: string, action: () => Promise<unknown>): Promise<void> {
    try {
      await action()
      this.#faults.delete(subject)
    } catch (error) {
      if (!isRejection(error)) throw error
      this.#faults.set(subject, error.message)
    }
  }
}

function isInStack({ spec }: StoredFile, name: string): boolean {
  return spec.Labels?.[STACK_LABEL] === name
}

function restoreRecord({ applied, name }: Session, object: SavedStack['record']): Action[] {
  if (applied === undefined || isDeepStrictEqual(withoutMeta(applied), object)) return []
  if (object === undefined) return [{ type: 'remove', table: 'bundles', id: bundleId(name) }]
  return [{ type: 'update', table: 'bundles', object, version: applied.meta.version }]
}

function currentFile(
  store: StoreView,
  table: FileTable,
  { name }: SavedFile,
): StoredFile | undefined {
  return store.find(table, 'name', name)[0]
}

/** Content that the operator has rotated in during the update is kept. */
function restoreContent({ store, name }: Session, table: FileTable, saved: SavedFile): Action[] {
  const [current, earlier] = [currentFile(store, table, saved), store.get(table, saved.id)]
  if (current === undefined || earlier === undefined || !isInStack(current, name)) return []
  if (current.id === earlier.id || current.rotation?.deployed !== versionOf(current)) return []
  return switchVersion(store, { table, name: saved.name }, { version: versionOf(earlier) })
}

/** Also restores the deployed version, so that the next bundle can supply the same content. */
function restoreLabels({ store, name }: Session, table: FileTable, saved: SavedFile): Action[] {
  const current = currentFile(store, table, saved)
  if (current?.id !== saved.id || !isInStack(current, name)) return []
  const { spec, rotation } = current
  const isRetired = rotation !== undefined && rotation.name !== spec.Name
  const isSame = (rotation?.deployed ?? saved.deployed) === saved.deployed
  if (isRetired || (isSame && isDeepStrictEqual(spec.Labels ?? {}, saved.labels))) return []
  const restored = {
    spec: { ...spec, Labels: saved.labels },
    ...(rotation && { rotation: { ...rotation, deployed: saved.deployed } }),
  }
  return [rewriteFile({ ...current, ...restored })]
}
