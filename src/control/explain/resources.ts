/** A common interface for memory, CPUs and generic resources. */
import { pluralise } from '../../base/wording.ts'
import { memoryText } from '../../formats/size-text.ts'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import type { ResourceSpec } from '../../store/specs/spec.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskRequirements } from '../scheduler/requirements.ts'

type Capacity = NodeDescription['resources']

const MIB = 1024 ** 2
const NANO_CPUS_PER_CPU = 1e9

/** Something that tasks reserve. Amounts are in bytes, billionths of a CPU, or units. */
export interface Resource {
  readonly name: string
  /** Suggested amounts are multiples of this. */
  readonly step: number
  /** Formats an amount: `512MiB`. */
  amountText(amount: number): string
  /** Like `amountText`, but may round the amount to make it easier to read. */
  roundedText(amount: number): string
  /** Formats an amount along with the resource's name: `512MiB of memory`. */
  text(amount: number): string
  /** Returns the flag of `service update` that reserves `amount`, and its value. */
  flag(amount: number): readonly [string, string]
  heldBy(task: Task): number
  totalOf(capacity: Capacity): number
  withExtra(capacity: Capacity, amount: number): Capacity
  withReservation(reservations: ResourceSpec, amount: number): ResourceSpec
}

const memory: Resource = {
  name: 'memory',
  step: MIB,
  amountText: exactMemoryText,
  roundedText: memoryText,
  text: (amount) => `${exactMemoryText(amount)} of memory`,
  flag: (amount) => ['--reserve-memory', amount === 0 ? '0' : `${amount / MIB}M`],
  heldBy: ({ spec }) => spec.Resources?.Reservations?.MemoryBytes ?? 0,
  totalOf: ({ memoryBytes }) => memoryBytes,
  withExtra: (capacity, amount) => ({ ...capacity, memoryBytes: capacity.memoryBytes + amount }),
  withReservation: (reservations, MemoryBytes) => ({ ...reservations, MemoryBytes }),
}

/** Uses MiB where GiB would have to be rounded, because users compare and copy these amounts. */
function exactMemoryText(bytes: number): string {
  if (bytes < MIB || bytes % (256 * MIB) === 0) return memoryText(bytes)
  return `${Math.floor((bytes / MIB) * 10) / 10}MiB`
}

const cpu: Resource = {
  name: 'cpu',
  step: NANO_CPUS_PER_CPU / 100,
  amountText: cpuCount,
  roundedText: cpuCount,
  text: (amount) => pluralise(amount / NANO_CPUS_PER_CPU, 'CPU'),
  flag: (amount) => ['--reserve-cpu', cpuCount(amount)],
  heldBy: ({ spec }) => spec.Resources?.Reservations?.NanoCPUs ?? 0,
  totalOf: ({ nanoCpus }) => nanoCpus,
  withExtra: (capacity, amount) => ({ ...capacity, nanoCpus: capacity.nanoCpus + amount }),
  withReservation: (reservations, NanoCPUs) => ({ ...reservations, NanoCPUs }),
}

function cpuCount(nanoCpus: number): string {
  return String(nanoCpus / NANO_CPUS_PER_CPU)
}

function generic(kind: string): Resource {
  const countIn = (resources: readonly GenericResource[] = []): number =>
    resources.find((resource) => resource.kind === kind)?.count ?? 0
  return {
    name: kind,
    step: 1,
    amountText: String,
    roundedText: String,
    text: (amount) => `${amount} ${kind}`,
    flag: (amount) =>
      amount === 0
        ? ['--generic-resource-rm', kind]
        : ['--generic-resource-add', `${kind}=${amount}`],
    heldBy: ({ genericResources }) => countIn(genericResources),
    totalOf: (capacity) => countIn(capacity.generic),
    withExtra(capacity, amount) {
      const others = (capacity.generic ?? []).filter((resource) => resource.kind !== kind)
      const count = countIn(capacity.generic) + amount
      return { ...capacity, generic: [...others, { kind, count }] }
    },
    withReservation(reservations, Value) {
      const others = (reservations.GenericResources ?? []).filter(
        ({ DiscreteResourceSpec }) => DiscreteResourceSpec?.Kind !== kind,
      )
      const own = Value === 0 ? [] : [{ DiscreteResourceSpec: { Kind: kind, Value } }]
      return { ...reservations, GenericResources: [...others, ...own] }
    },
  }
}

/** Returns each resource that the task reserves, with the amount. */
export function reservationsOf({
  task,
  resources,
}: TaskRequirements): readonly { readonly resource: Resource; readonly needed: number }[] {
  return [
    ...[memory, cpu].map((resource) => ({ resource, needed: resource.heldBy(task) })),
    ...resources.map(({ kind, count }) => ({ resource: generic(kind), needed: count })),
  ].filter(({ needed }) => needed > 0)
}

/** Returns the amount of the resource that `tasks` have reserved together. */
export function totalHeld(resource: Resource, tasks: readonly Task[]): number {
  return tasks.reduce((sum, task) => sum + resource.heldBy(task), 0)
}
