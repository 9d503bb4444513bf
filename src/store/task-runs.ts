/**
 * The compact encoding of tasks in a log entry. The leader writes a service's tasks together, and
 * they differ in little more than their ID, slot, node and address. Consecutive actions that create
 * (or that update) such tasks are encoded as one *run*, which holds their common fields once:
 *
 *   { type: 'taskRun', common: { id: null, slot: null, spec: {…}, … },
 *     fields: ['id', 'slot'], rows: [['a', 1], ['b', 2]], versions: [7, 9] }
 *
 * `versions` is only present for updates. Runs exist only in the bytes of an entry. The codec
 * expands them before it validates the transaction, so all other code sees ordinary actions, whose
 * tasks share one frozen template in memory. Requires the `taskRuns` feature.
 */
import { SwarmError } from '../base/errors.ts'
import { packedLength } from './message-pack.ts'
import { isRecord } from './plain-value.ts'
import type { PlainRecord } from './plain-value.ts'
import { fields, listOf, maybe, natural, record, text } from './transactions/shape.ts'
import { TRANSACTION_ACTIONS_MAX, TRANSACTION_BYTES_MAX } from './transactions/transaction.ts'
import type { Action } from './transactions/transaction.ts'

interface TaskRun {
  readonly type: 'taskRun'
  /** The fields of every task, in order. Those named in `fields` are null. */
  readonly common: PlainRecord
  /** The names of the fields that differ between the tasks. */
  readonly fields: readonly string[]
  /** Each task's values for `fields`. */
  readonly rows: readonly (readonly unknown[])[]
  /** The version that each update requires. Absent if the tasks are created. */
  readonly versions?: readonly number[] | null | undefined
}

type TaskWrite = Extract<Action, { readonly table: 'tasks'; readonly object: object }>

const runShape = fields({
  common: record,
  fields: listOf(text),
  rows: listOf((row) => (Array.isArray(row) ? undefined : 'is not a list')),
  versions: maybe(listOf(natural)),
})

/**
 * Replaces consecutive writes of similar tasks with runs. The actions must be valid.
 * @throws INVALID_ARGUMENT if the runs are too large to be expanded again
 */
export function compactTaskRuns(actions: readonly Action[]): readonly (Action | TaskRun)[] {
  const compacted: (Action | TaskRun)[] = []
  let builder: RunBuilder | undefined
  for (const action of actions) {
    if (isTaskWrite(action) && builder?.maybeAdd(action) === true) continue
    if (builder !== undefined) compacted.push(builder.finish())
    builder = isTaskWrite(action) ? new RunBuilder(action) : undefined
    if (builder === undefined) compacted.push(action)
  }
  if (builder !== undefined) compacted.push(builder.finish())
  assertWithinLimits(compacted.filter((action) => action.type === 'taskRun'))
  return compacted
}

/**
 * Replaces the runs in a decoded transaction with the actions that they stand for. Everything else
 * is left for `asTransaction` to validate.
 * @throws INVALID_ARGUMENT if a run is malformed or too large
 */
export function expandTaskRuns(transaction: unknown): unknown {
  if (!isRecord(transaction) || !Array.isArray(transaction['actions'])) return transaction
  const encoded: readonly unknown[] = transaction['actions']
  const runs = encoded.filter(isRun)
  if (runs.length === 0) return transaction
  for (const run of runs) assertWellFormed(run)
  assertWithinLimits(runs)
  const actions = encoded.flatMap((action) => (isRun(action) ? expand(action) : [action]))
  return Object.freeze({ ...transaction, actions: Object.freeze(actions) })
}

/** Collects writes of tasks that have the same template and the same fields in the same order. */
class RunBuilder {
  readonly #first: TaskWrite
  readonly #names: readonly string[]
  /** The first task's value for each of `#names`. */
  readonly #values: readonly unknown[]
  /** Whether any task differs from the first, for each of `#names`. */
  readonly #varies: boolean[]
  readonly #writes: TaskWrite[]

  constructor(first: TaskWrite) {
    this.#first = first
    this.#names = Object.keys(first.object)
    this.#values = Object.values(first.object)
    this.#varies = this.#names.map(() => false)
    this.#writes = [first]
  }

  maybeAdd(write: TaskWrite): boolean {
    if (write.type !== this.#first.type || write.object.spec !== this.#first.object.spec) {
      return false
    }
    const task: PlainRecord = write.object
    let position = 0
    for (const name in task) {
      const value = task[name]
      const firstValue = this.#values[position]
      if (name !== this.#names[position]) return false
      if (value !== firstValue) {
        // An undefined field is omitted from the entry, which a row cannot express.
        if (value === undefined || firstValue === undefined) return false
        this.#varies[position] = true
      }
      position += 1
    }
    if (position !== this.#names.length) return false
    this.#writes.push(write)
    return true
  }

  finish(): TaskWrite | TaskRun {
    const writes = this.#writes
    if (writes.length === 1) return this.#first
    const names = this.#names.filter((_, position) => this.#varies[position])
    const versions = writes.flatMap((write) => (write.type === 'update' ? write.version : []))
    return {
      type: 'taskRun',
      common: { ...this.#first.object, ...Object.fromEntries(names.map((name) => [name, null])) },
      fields: names,
      rows: writes.map(({ object }) => names.map((name) => (object as PlainRecord)[name])),
      versions: versions.length === 0 ? undefined : versions,
    }
  }
}

function isTaskWrite(action: Action): action is TaskWrite {
  return (action.type === 'create' || action.type === 'update') && action.table === 'tasks'
}

function isRun(action: unknown): action is TaskRun {
  return isRecord(action) && action['type'] === 'taskRun'
}

function assertWellFormed(run: TaskRun): void {
  const problem = runShape(run)
  if (problem !== undefined) throw invalidRun(problem)
  const { common, fields: names, rows, versions } = run
  if (!names.every((name) => Object.hasOwn(common, name))) throw invalidRun('has an unknown field')
  const isRectangular =
    rows.every((row) => row.length === names.length) && (versions ?? rows).length === rows.length
  if (!isRectangular) throw invalidRun('has lists of different lengths')
}

/** Limits what runs expand to, so that a small entry cannot cause an unbounded amount of work. */
function assertWithinLimits(runs: readonly TaskRun[]): void {
  let [tasks, bytes] = [0, 0]
  for (const { common, rows } of runs) {
    tasks += rows.length
    bytes += rows.length * packedLength(common)
  }
  if (tasks > TRANSACTION_ACTIONS_MAX) {
    throw invalidRun(`expands to more than ${TRANSACTION_ACTIONS_MAX} actions`)
  }
  if (bytes > TRANSACTION_BYTES_MAX) {
    throw invalidRun(`expands to more than ${TRANSACTION_BYTES_MAX} bytes`)
  }
}

function expand({ common, fields: names, rows, versions }: TaskRun): readonly unknown[] {
  return rows.map((row, position) => {
    const object: Record<string, unknown> = { ...common }
    names.forEach((name, column) => (object[name] = row[column]))
    Object.freeze(object)
    const version = versions?.[position]
    return Object.freeze(
      version === undefined
        ? { type: 'create', table: 'tasks', object }
        : { type: 'update', table: 'tasks', object, version },
    )
  })
}

function invalidRun(problem: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `transaction: a run of tasks ${problem}`)
}
