/**
 * Returns a stack to a saved state. A service's own rollback is not enough, because a deployment
 * also adds and removes services, and rotates secrets and configs. Every step compares the swarm
 * with the saved state, so an interrupted rollback can be repeated.
 */
import { isDeepStrictEqual } from 'node:util'
import type { ServiceJson } from '../../api/services/service-json.ts'
import { delay, type Clock } from '../../base/clock.ts'
import { filterQuery } from '../../client/swarm-api.ts'
import { switchVersion, versionOf } from '../../control/commands/file-rotation.ts'
import { withCurrentVersions } from '../../control/commands/file-rotation.ts'
import { nounOf, rewriteFile } from '../../control/commands/secret-commands.ts'
import type { FileTable, StoredFile } from '../../control/commands/secret-commands.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import { STACK_LABEL, type Labels, type ServiceSpec } from '../../store/specs/spec.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { addedLabels } from '../added-labels.ts'
import type { DeployContext } from '../deploy-context.ts'
import { SECRET_AND_CONFIG_KINDS, stackFilters } from '../objects.ts'
import { conflictsWith, portsOf, withoutPorts } from '../port-conflicts.ts'
import { isRejection } from '../request-errors.ts'
import { hasCompleted, type SavedFile, type SavedStack, type StackAccess } from './saved-stack.ts'

/** A service may need a port that the leader has yet to take from another one. */
const ROUNDS_MAX = 5
const ROUND_DELAY_MS = 1_000

/** The saved images have their digests, and resolving them could contact a registry. */
const AS_SAVED = { noResolveImage: '1' }

export interface RollbackContext extends StackAccess, Pick<DeployContext, 'print' | 'warn'> {
  readonly clock: Clock
  readonly signal: AbortSignal
  /** Proposes the actions that `derive` computes, if there are any. */
  write(derive: () => readonly Action[]): Promise<void>
  /** Lets the labels that an operator has added stay. See `Deployment.ownedLabels`. */
  readonly ownedLabels: Readonly<Record<string, Labels>>
  /** Lets a job that has failed run its saved spec again, because no operator will repair it. */
  readonly isUnattended: boolean
}

export class Rollback {
  readonly #context: RollbackContext
  readonly #saved: SavedStack
  /** The rejections, by the name or ID of their object. */
  readonly #faults = new Map<string, string>()
  /** The names of the services that stay as they are. */
  readonly #skipped = new Set<string>()

  constructor(context: RollbackContext, saved: SavedStack) {
    this.#context = context
    this.#saved = saved
  }

  /** The reasons why objects could not be restored. */
  get faults(): string[] {
    return [...this.#faults.values()]
  }

  /** Resolves to the IDs of the services that should now converge. */
  async restore(): Promise<string[]> {
    const context = this.#context
    for (const table of SECRET_AND_CONFIG_KINDS) {
      for (const file of this.#saved.files[table]) {
        if (restoreContent(context, table, file).length > 0) {
          context.print(`Restoring ${nounOf(table)} ${file.name}`)
          await context.write(() => restoreContent(context, table, file))
        }
        await context.write(() => restoreLabels(context, table, file))
      }
    }
    await this.#restoreServices()
    const { specs, unpromoted } = this.#saved
    const names = new Set(specs.map(({ Name }) => Name)).difference(
      new Set([...unpromoted, ...this.#skipped]),
    )
    return (await this.#services()).flatMap(({ ID, Spec }) => (names.has(Spec.Name) ? ID : []))
  }

  /** Returns the services that a rollback would update or remove. */
  async affectedServices(): Promise<ServiceJson[]> {
    return (await this.#services()).filter(({ Spec: current }) => {
      const saved = this.#saved.specs.find(({ Name }) => Name === current.Name)
      if (saved === undefined) return this.#wasPlanned('create', 'service', current.Name)
      return !isDeepStrictEqual(current, this.#withAddedLabels(saved, current))
    })
  }

  #wasPlanned(action: 'create' | 'update' | 'remove', kind: string, name: string): boolean {
    return this.#saved.changes.includes(`${action} ${kind} ${name}`)
  }

  #services(): Promise<ServiceJson[]> {
    const { api, name } = this.#context
    return api.services(filterQuery(stackFilters(name)))
  }

  async #restoreServices(): Promise<void> {
    const { store, clock, signal } = this.#context
    let pending = this.#saved.specs.map((spec) => withCurrentVersions(store, spec))
    for (const { ID, Spec } of await this.affectedServices()) {
      if (!pending.some(({ Name }) => Name === Spec.Name))
        await this.#remove('service', ID, Spec.Name)
    }
    for (let round = 1; pending.length > 0 && round <= ROUNDS_MAX; round++) {
      if (round > 1) await delay(clock, ROUND_DELAY_MS, signal)
      for (const spec of pending) await this.#attempt(spec.Name, () => this.#restoreService(spec))
      pending = pending.filter(({ Name }) => this.#faults.has(Name))
      // Two services that have swapped ports would wait for each other.
      if (round === 2) for (const spec of pending) await this.#releasePorts(spec, pending)
    }
  }

  #withAddedLabels(saved: ServiceSpec, current: ServiceSpec): ServiceSpec {
    const owned = this.#context.ownedLabels[saved.Name]
    if (owned === undefined) return saved
    const file = { ...saved, Labels: this.#saved.ownedLabels?.[saved.Name] ?? saved.Labels ?? {} }
    return { ...saved, Labels: { ...saved.Labels, ...addedLabels(file, current, owned) } }
  }

  #skip({ Name: name }: ServiceSpec): void {
    this.#skipped.add(name)
    this.#context.warn(`${name} is not restored, because it would run again.`)
  }

  async #recreate(spec: ServiceSpec): Promise<void> {
    if (!this.#wasPlanned('remove', 'service', spec.Name)) return
    if (this.#saved.completed?.includes(spec.Name) === true) return this.#skip(spec)
    this.#context.print(`Creating service ${spec.Name}`)
    await this.#context.api.createService(spec, {}, AS_SAVED)
  }

  /** Returns the query of the update, or undefined if the service must stay as it is. */
  #queryFor(current: ServiceJson, spec: ServiceSpec): Record<string, string> | undefined {
    if (this.#saved.completed?.includes(spec.Name) === true) {
      // A new node or site must still run a job that has a task for each.
      const canSkipRun = spec.Mode?.ReplicatedJob && spec.Labels?.[PER_SITE_LABEL] === undefined
      if (canSkipRun) return { ...AS_SAVED, skipRun: '1' }
      const { isUnattended, store } = this.#context
      if (!isUnattended || hasCompleted(store, current.ID)) return undefined
    }
    // A real rollback follows `rollback_config`.
    return isDeepStrictEqual(current.PreviousSpec, spec) ? { rollback: 'previous' } : AS_SAVED
  }

  async #restoreService(saved: ServiceSpec): Promise<void> {
    const { api } = this.#context
    const current = (await this.#services()).find(({ Spec }) => Spec.Name === saved.Name)
    if (current === undefined) return await this.#recreate(saved)
    const spec = this.#withAddedLabels(saved, current.Spec)
    const isStuck = current.UpdateStatus?.State.endsWith('paused') === true
    if (isStuck || !isDeepStrictEqual(current.Spec, spec)) {
      const query = this.#queryFor(current, spec)
      if (query === undefined) return this.#skip(spec)
      await api.updateService(current, spec, {}, query)
      const note = 'skipRun' in query ? ' without running it' : ''
      this.#context.print(`Restoring service ${spec.Name}${note}`)
    }
    // An ordinary update begins with canaries, which would leave the failed version on other nodes.
    const { ID: id, SkeinCanary: canary } = await api.service(current.ID)
    if (canary === undefined || this.#saved.unpromoted.includes(spec.Name)) return
    const promotion = { parameters: { id }, query: { force: '1' } }
    await api.client.request('POST /skein/services/{id}/promote', promotion)
  }

  /** Takes a service's ports away if another one of `pending` needs any of them. */
  async #releasePorts(spec: ServiceSpec, pending: readonly ServiceSpec[]): Promise<void> {
    const current = (await this.#services()).find(({ Spec }) => Spec.Name === spec.Name)
    const needed = pending.filter((other) => other !== spec).flatMap(portsOf)
    if (!current || !portsOf(current.Spec).some(conflictsWith(needed))) return
    const portless = withoutPorts(spec, portsOf(spec))
    await this.#attempt(`ports of ${spec.Name}`, () =>
      this.#context.api.updateService(current, portless, {}, AS_SAVED),
    )
  }

  /** A secret's failed version must go, or a later deployment would count its value as replaced. */
  async removeAddedObjects(): Promise<void> {
    const { api, store, name } = this.#context
    for (const table of SECRET_AND_CONFIG_KINDS) {
      const saved = this.#saved.files[table]
      const isDeployed = ({ spec, rotation }: StoredFile): boolean =>
        (['create', 'update'] as const).some((action) =>
          this.#wasPlanned(action, nounOf(table), rotation?.name ?? spec.Name),
        )
      const added = store
        .list(table)
        .filter((file) => isInStack(file, name) && isDeployed(file))
        .filter(({ id, spec }) => !saved.some((file) => file.id === id || file.name === spec.Name))
      for (const { id, spec } of added) await this.#remove(nounOf(table), id, spec.Name)
    }
    for (const { Id, Name } of await api.networks(filterQuery(stackFilters(name)))) {
      if (this.#saved.networkIds.includes(Id)) continue
      if (this.#wasPlanned('create', 'network', Name)) await this.#remove('network', Id, Name)
    }
  }

  #remove(kind: string, id: string, name: string): Promise<void> {
    this.#context.print(`Removing ${kind} ${name}`)
    return this.#attempt(id, () => this.#context.api.client.call('DELETE', `/${kind}s/${id}`))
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

function currentFile(
  store: StoreView,
  table: FileTable,
  { name }: SavedFile,
): StoredFile | undefined {
  return store.find(table, 'name', name)[0]
}

/** Content that the operator has rotated in during the update is kept. */
function restoreContent(
  { store, name }: StackAccess,
  table: FileTable,
  saved: SavedFile,
): Action[] {
  const [current, earlier] = [currentFile(store, table, saved), store.get(table, saved.id)]
  if (current === undefined || earlier === undefined || !isInStack(current, name)) return []
  if (current.id === earlier.id || current.rotation?.deployed !== versionOf(current)) return []
  return switchVersion(store, { table, name: saved.name }, { version: versionOf(earlier) })
}

/** Also restores the deployed version, so that the next bundle can supply the same content. */
function restoreLabels({ store, name }: StackAccess, table: FileTable, saved: SavedFile): Action[] {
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
