/**
 * Derives the entries of every overlay address incrementally. Unless the rules change, the cost of
 * a derivation depends only on the number of tasks that changed.
 */
import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type { TimeSlices } from '../../base/time-slices.ts'
import { networkRules } from '../../policy/network/restrictions.ts'
import { serviceWorkload, taskWorkload } from '../../policy/workload.ts'
import { runtimeFor, usesAddedRuntime } from '../../store/tables/node-runtimes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { TaskSnapshot } from '../own-tasks.ts'
import { isPlaced } from '../plane/desired-plane.ts'
import { addressEntries, type AddressEntry, type Holder } from './address-elements.ts'
import { toKernelRules, type KernelRule } from './ruleset.ts'

export interface EntryChange {
  readonly address: string
  readonly entry: AddressEntry
  readonly isDesired: boolean
}

export interface DerivedPolicy {
  /** The list keeps its identity for as long as the rules are unchanged. */
  readonly rules: readonly KernelRule[]
  /** The entries of each address that has any. The next derivation modifies this map. */
  readonly entries: ReadonlyMap<string, readonly AddressEntry[]>
  /** The differences from the previous derivation. */
  readonly changes: readonly EntryChange[]
}

interface PolicySources {
  readonly store: StoreView
  readonly nodeId: string
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** Returns this node's own view of its tasks, which overrides the store. */
  readonly ownTasks: () => readonly Task[]
}

export class PolicyDerivation {
  readonly #sources: PolicySources
  readonly #ownTasks: TaskSnapshot
  #rules: readonly KernelRule[] = []
  /** The holders of each task, attachment and service, by its ID. */
  readonly #holders = new Map<string, readonly Holder[]>()
  readonly #holdersByAddress = new Map<string, Set<Holder>>()
  readonly #entries = new Map<string, readonly AddressEntry[]>()
  readonly #numbers = new ServiceNumbers()
  readonly #dirtyIds = new Set<string>()
  readonly #dirtyServices = new Set<string>()
  #isAllDirty = true

  constructor(sources: PolicySources) {
    this.#sources = sources
    this.#ownTasks = new TaskSnapshot(sources.ownTasks)
  }

  /** Records a commit and returns whether it may affect the entries. */
  onStoreCommit(commit: Commit): boolean {
    if (commit.type === 'restored') return (this.#isAllDirty = true)
    return commit.changes.filter((change) => this.#onChange(change)).length > 0
  }

  onOwnTasksChanged(): void {
    this.#ownTasks.markStale()
  }

  async derive(): Promise<DerivedPolicy> {
    const { slices } = this.#sources
    this.#collectDirtyIds()
    const addresses = new Set<string>()
    for (const id of this.#dirtyIds) {
      this.#dirtyIds.delete(id)
      const [before, after] = [this.#holders.get(id) ?? [], this.#readHolders(id)]
      if (after.length > 0) this.#holders.set(id, after)
      else this.#holders.delete(id)
      for (const holder of after) this.#addHolder(holder)
      for (const holder of before) this.#releaseHolder(holder)
      for (const { address } of [...before, ...after]) addresses.add(address)
      await slices.maybeYield()
    }
    const changes: EntryChange[] = []
    for (const address of addresses) {
      changes.push(...this.#deriveAddress(address))
      await slices.maybeYield()
    }
    return { rules: this.#rules, entries: this.#entries, changes }
  }

  #onChange({ table, id, before, after }: Change): boolean {
    switch (table) {
      case 'tasks':
        if (placedAddress(before) === placedAddress(after)) return false
        this.#dirtyIds.add(id)
        return true
      case 'attachments':
        this.#dirtyIds.add(id)
        return true
      case 'services': {
        const [old, current] = [before, after].map((service) => {
          return [service?.spec.Name, service?.spec.Labels, service?.endpoint]
        })
        if (isDeepStrictEqual(old, current)) return false
        this.#dirtyIds.add(id)
        if (after !== undefined) this.#dirtyServices.add(id)
        return true
      }
      case 'nodes':
        if (id !== this.#sources.nodeId || before?.description === after?.description) return false
        for (const task of this.#ownTasks.all) this.#dirtyIds.add(task.id)
        return true
      case 'policies':
        return (this.#isAllDirty = true)
      default:
        return false
    }
  }

  #collectDirtyIds(): void {
    const { store } = this.#sources
    const mark = (objects: readonly { readonly id: string }[]): void => {
      for (const { id } of objects) this.#dirtyIds.add(id)
    }
    mark(this.#ownTasks.refresh() ?? [])
    for (const id of this.#dirtyServices) {
      mark([...store.find('tasks', 'serviceId', id), ...this.#ownTasks.forService(id)])
    }
    this.#dirtyServices.clear()
    if (!this.#isAllDirty) return
    this.#isAllDirty = false
    const rules = toKernelRules(networkRules(store))
    if (!isDeepStrictEqual(rules, this.#rules)) this.#rules = rules
    for (const id of this.#holders.keys()) this.#dirtyIds.add(id)
    mark([...store.list('tasks'), ...store.list('attachments'), ...store.list('services')])
  }

  #readHolders(id: string): Holder[] {
    const { store, nodeId } = this.#sources
    const stored = store.get('tasks', id)
    const task = this.#ownTasks.get(id) ?? (stored?.nodeId === nodeId ? undefined : stored)
    if (task !== undefined) return this.#taskHolders(task)
    const plain = { isLocal: false, isProbed: false, ports: [] }
    const service = store.get('services', id)
    if (service !== undefined) {
      const owner = { ...plain, workload: serviceWorkload(service.spec), serviceId: id }
      return (service.endpoint?.virtualAddresses ?? []).map(({ address }) => ({
        ...owner,
        address,
      }))
    }
    const attachment = store.get('attachments', id)
    if (attachment === undefined) return []
    const { address, name } = attachment
    return [{ ...plain, address, workload: { kind: 'container', name }, serviceId: '' }]
  }

  #taskHolders(task: Task): Holder[] {
    const { store, nodeId } = this.#sources
    const address = placedAddress(task)
    if (address === undefined) return []
    const { serviceId, spec } = task
    const isLocal = task.nodeId === nodeId
    const description = isLocal ? store.get('nodes', nodeId)?.description : undefined
    // A sandbox's sockets are not in the host's kernel. A runtime that is still untried may be one.
    const isProbed =
      description !== undefined &&
      usesAddedRuntime(spec, description) &&
      runtimeFor(spec, description)?.isolation !== 'container'
    // The balancers follow the service's current ports, which an older task may not list.
    const service = store.get('services', serviceId)
    const ports = service?.endpoint?.ports ?? task.ports
    // The task of a removed service keeps its restrictions while it stops.
    const known = service === undefined ? this.#holders.get(task.id)?.[0]?.workload : undefined
    const workload = known ?? taskWorkload(store, task)
    return [{ address, workload, serviceId, isLocal, isProbed, ports }]
  }

  #addHolder(holder: Holder): void {
    const holders = this.#holdersByAddress.get(holder.address) ?? new Set()
    this.#holdersByAddress.set(holder.address, holders.add(holder))
    this.#numbers.retain(holder.serviceId)
  }

  #releaseHolder(holder: Holder): void {
    const holders = this.#holdersByAddress.get(holder.address)
    holders?.delete(holder)
    if (holders?.size === 0) this.#holdersByAddress.delete(holder.address)
    this.#numbers.release(holder.serviceId)
  }

  #deriveAddress(address: string): EntryChange[] {
    const holders = [...(this.#holdersByAddress.get(address) ?? [])]
    const before = this.#entries.get(address) ?? []
    const after = addressEntries(this.#rules, holders, (id) => this.#numbers.numberOf(id))
    if (after.length === 0) this.#entries.delete(address)
    else this.#entries.set(address, after)
    return [
      ...without(before, after).map((entry) => ({ address, entry, isDesired: false })),
      ...without(after, before).map((entry) => ({ address, entry, isDesired: true })),
    ]
  }
}

function placedAddress(task: Task | undefined): string | undefined {
  return task !== undefined && isPlaced(task) ? task.address : undefined
}

function without(left: readonly AddressEntry[], right: readonly AddressEntry[]): AddressEntry[] {
  const known = new Set(right.map((entry) => JSON.stringify(entry)))
  return left.filter((entry) => !known.has(JSON.stringify(entry)))
}

/**
 * Gives each service a unique 32-bit number. It is a hash of the service's ID unless
 * that is taken, so a restarted daemon finds the same numbers in the kernel.
 */
class ServiceNumbers {
  readonly #byService = new Map<string, { readonly number: number; references: number }>()
  /** A packet without a mark has the number 0. */
  readonly #used = new Set([0])

  numberOf(serviceId: string): number {
    return this.#byService.get(serviceId)?.number ?? 0
  }

  retain(serviceId: string): void {
    const known = this.#byService.get(serviceId)
    if (known !== undefined) {
      known.references += 1
      return
    }
    let number = createHash('sha256').update(serviceId).digest().readUInt32BE(0)
    while (this.#used.has(number)) number = (number + 1) % 2 ** 32
    this.#used.add(number)
    this.#byService.set(serviceId, { number, references: 1 })
  }

  release(serviceId: string): void {
    const known = this.#byService.get(serviceId)
    if (known === undefined || --known.references > 0) return
    this.#byService.delete(serviceId)
    this.#used.delete(known.number)
  }
}
