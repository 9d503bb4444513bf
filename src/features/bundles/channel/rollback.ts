/**
 * Saves the state of a stack before an update, and returns to it. A service's own rollback is not
 * enough, because an update also adds and removes services, and rotates secrets and configs. Every
 * step compares the swarm with the saved state, so an interrupted rollback can be repeated.
 */
import { isDeepStrictEqual } from 'node:util'
import { deflateRawSync, inflateRawSync } from 'node:zlib'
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
  rewriteFile,
  type FileTable,
  type StoredFile,
} from '../../../control/commands/secret-commands.ts'
import { SECRET_AND_CONFIG_KINDS, fetchStackObjects, stackFilters } from '../../../stack/objects.ts'
import { portsOf, withoutPorts } from '../../../stack/port-moves.ts'
import { STACK_LABEL, type Labels, type ServiceSpec } from '../../../store/specs/spec.ts'
import { bundleId, type AppliedBundle } from '../../../store/tables/bundles.ts'
import { sealedContent, unsealed } from '../../../store/tables/secrets.ts'
import type { Action, Draft } from '../../../store/transactions/transaction.ts'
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
  readonly networkIds: readonly string[]
  /** Those of the whole swarm, because a deployment can adopt one. */
  readonly files: Readonly<Record<FileTable, readonly SavedFile[]>>
}

export async function saveRollbackPoint({
  api,
  store,
  name,
  id,
  applied,
}: Session): Promise<Action> {
  const { services, networks } = await fetchStackObjects(api, name)
  const filesOf = (table: FileTable): SavedFile[] =>
    store.list(table).map((file) => ({
      id: file.id,
      name: file.spec.Name,
      labels: file.spec.Labels ?? {},
      deployed: file.rotation?.deployed ?? versionOf(file),
    }))
  const files = { secrets: filesOf('secrets'), configs: filesOf('configs') }
  const saved: SavedStack = {
    record: applied && withoutMeta(applied),
    networkIds: networks.map(({ Id }) => Id),
    specs: services.map(({ Spec }) => Spec),
    files,
  }
  const object = { id, ...unsealed(deflateRawSync(JSON.stringify(saved))) }
  return { type: 'create', table: 'rollbackPoints', object }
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
    this.#saved = JSON.parse(inflateRawSync(sealedContent(point)).toString()) as SavedStack
  }

  async run(digest: string): Promise<readonly string[]> {
    const session = this.#session
    const { record } = this.#saved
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
    const ids = (await this.#services()).map(({ ID }) => ID)
    const failure = await awaitServices(session, ids, { isRollback: true })
    await this.#removeAddedObjects()
    return [...(failure === undefined ? [] : [failure]), ...this.#faults.values()]
  }

  #services(): Promise<ServiceJson[]> {
    const { api, name } = this.#session
    return api.services(filterQuery(stackFilters(name)))
  }

  async #restoreServices(): Promise<void> {
    const { store, components } = this.#session
    let pending = this.#saved.specs.map((spec) => withCurrentVersions(store, spec))
    for (const { ID, Spec } of await this.#services()) {
      if (!pending.some(({ Name }) => Name === Spec.Name)) await this.#remove(`/services/${ID}`)
    }
    for (let round = 1; pending.length > 0 && round <= ROUNDS_MAX; round++) {
      if (round > 1) await delay(components.clock, ROUND_DELAY_MS, components.signal)
      for (const spec of pending) await this.#attempt(spec.Name, () => this.#restoreService(spec))
      pending = pending.filter(({ Name }) => this.#faults.has(Name))
      // Two services that have swapped ports would wait for each other.
      if (round === 2) for (const spec of pending) await this.#releasePorts(spec)
    }
  }

  async #restoreService(spec: ServiceSpec): Promise<unknown> {
    const { api } = this.#session
    const current = (await this.#services()).find(({ Spec }) => Spec.Name === spec.Name)
    if (current === undefined) return await api.createService(spec, {}, AS_SAVED)
    const isStuck = current.UpdateStatus?.State.endsWith('paused') === true
    if (isDeepStrictEqual(current.Spec, spec) && !isStuck) return undefined
    // A real rollback follows `rollback_config`, and does not wait for canaries.
    const query = isDeepStrictEqual(current.PreviousSpec, spec)
      ? { rollback: 'previous' }
      : AS_SAVED
    return await api.updateService(current, spec, {}, query)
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
      const added = store
        .list(table)
        .filter((file) => isInStack(file, name))
        .filter(({ id, spec }) => !saved.some((file) => file.id === id || file.name === spec.Name))
      for (const { id } of added) await this.#remove(`/${table}/${id}`)
    }
    for (const { Id } of await api.networks(filterQuery(stackFilters(name)))) {
      if (!this.#saved.networkIds.includes(Id)) await this.#remove(`/networks/${Id}`)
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
