/**
 * The compact encoding of tasks in a log entry. The leader writes a service's tasks together, and
 * they differ in little more than their ID, slot, node and address. Consecutive actions that create
 * (or that update) such tasks are encoded as one *run*, which holds their common fields once:
 *
 *   { type: 'taskRun', common: { id: null, slot: null, spec: {…}, … },
 *     columns: { id: ['a', 'b'], slot: [1, 2] }, versions: [7, 9] }
 *
 * Runs exist only in the codec, which validates them and expands them again. All other code sees
 * ordinary actions, whose tasks share one frozen template. Requires the `taskRuns` feature.
 */
import { packedLength } from '../message-pack.ts'
import { isRecord, type PlainRecord } from '../plain-value.ts'
import { TASK_FIELDS, tasks } from '../tables/tasks.ts'
import { fields, identifier, listOf, maybe, natural, record, type Rule } from './shape.ts'
import type { Action } from './transaction.ts'

export interface TaskRun {
  readonly type: 'taskRun'
  /** The fields of every task, in order. Those that have a column are null. */
  readonly common: PlainRecord
  /** Each task's value for the fields that differ, which always include the ID. */
  readonly columns: Readonly<Record<string, readonly unknown[]>> & {
    readonly id: readonly unknown[]
  }
  /** The version that each update requires. Absent if the tasks are created. */
  readonly versions?: readonly number[] | null | undefined
}

/** An action as an entry holds it. */
export type EncodedAction = Action | TaskRun

type TaskWrite = Extract<Action, { readonly table: 'tasks'; readonly object: object }>

/** Replaces consecutive writes of similar tasks with runs. */
export function compactTaskRuns(actions: readonly Action[]): readonly EncodedAction[] {
  const encoded: EncodedAction[] = []
  let builder: RunBuilder | undefined
  for (const action of actions) {
    const write = isTaskWrite(action) ? action : undefined
    if (write !== undefined && builder?.maybeAdd(write) === true) continue
    if (builder !== undefined) encoded.push(builder.finish())
    builder = write && new RunBuilder(write)
    if (write === undefined) encoded.push(action)
  }
  if (builder !== undefined) encoded.push(builder.finish())
  return encoded
}

/** Replaces runs with the actions that they stand for. The runs must be valid. */
export function expandTaskRuns(actions: readonly EncodedAction[]): readonly Action[] {
  const expanded: Action[] = []
  for (const action of actions) {
    if (action.type === 'taskRun') expanded.push(...expand(action))
    else expanded.push(action)
  }
  return expanded
}

/** Returns the size of the common fields in all the tasks that a valid run expands to. */
export function repeatedBytes({ common, columns }: TaskRun): number {
  return columns.id.length * packedLength(common)
}

const runShape = fields({
  common: record,
  columns: fields({ id: listOf(identifier) }),
  versions: maybe(listOf(natural)),
})

const COLUMN_RULES: ReadonlyMap<string, Rule> = new Map(
  Object.entries(TASK_FIELDS).map(([name, rule]) => [name, listOf(rule)]),
)

/** Accepts a run if each of its tasks has the shape of a task, checking common fields only once. */
export const taskRun: Rule = (value) => {
  const shapeProblem = runShape(value)
  if (shapeProblem !== undefined) return shapeProblem
  const { common, columns, versions } = value as TaskRun
  const count = columns.id.length
  if ((versions?.length ?? count) !== count) return 'does not have one version for each task'
  const first: Record<string, unknown> = { ...common }
  for (const [name, column] of Object.entries(columns)) {
    if (!Object.hasOwn(common, name)) return `has a column for the unknown field ${name}`
    if (!Array.isArray(column) || column.length !== count) {
      return `column ${name} does not have one value for each task`
    }
    const problem = COLUMN_RULES.get(name)?.(column)
    if (problem !== undefined) return `column ${name} ${problem}`
    first[name] = column[0]
  }
  const problem = tasks.shape(first)
  return problem === undefined ? undefined : `object ${problem}`
}

/** Collects writes of tasks that have the same template and the same fields in the same order. */
class RunBuilder {
  readonly #first: TaskWrite
  readonly #names: readonly string[]
  /** The first task's value for each of `#names`. */
  readonly #values: readonly unknown[]
  /** Whether each of `#names` needs a column. */
  readonly #varies: boolean[]
  readonly #writes: TaskWrite[]

  constructor(first: TaskWrite) {
    this.#first = first
    this.#names = Object.keys(first.object)
    this.#values = Object.values(first.object)
    this.#varies = this.#names.map((name) => name === 'id')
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
        // An undefined field is omitted from the entry, which a column cannot express.
        if (value === undefined || firstValue === undefined) return false
        this.#varies[position] = true
      }
      position += 1
    }
    if (position !== this.#names.length) return false
    this.#writes.push(write)
    return true
  }

  finish(): EncodedAction {
    const writes = this.#writes
    if (writes.length === 1) return this.#first
    const common: Record<string, unknown> = { ...this.#first.object }
    const columns: Record<string, readonly unknown[]> = {}
    for (const name of this.#names.filter((_, position) => this.#varies[position])) {
      common[name] = null
      columns[name] = writes.map(({ object }) => (object as PlainRecord)[name])
    }
    const updates =
      this.#first.type === 'update' ? writes.filter((write) => write.type === 'update') : []
    const versions = updates.length === 0 ? undefined : updates.map(({ version }) => version)
    return { type: 'taskRun', common, columns: columns as TaskRun['columns'], versions }
  }
}

function isTaskWrite(action: Action): action is TaskWrite {
  const isWrite = action.type === 'create' || action.type === 'update'
  return isWrite && action.table === 'tasks' && isRecord(action.object)
}

function expand({ common, columns, versions }: TaskRun): readonly Action[] {
  const names = Object.keys(columns)
  const values = Object.values(columns)
  return columns.id.map((_, position) => {
    const draft: Record<string, unknown> = { ...common }
    for (let column = 0; column < names.length; column += 1) {
      draft[names[column] as string] = values[column]?.[position]
    }
    const object = draft as TaskWrite['object']
    const version = versions?.[position]
    return version === undefined
      ? { type: 'create', table: 'tasks', object }
      : { type: 'update', table: 'tasks', object, version }
  })
}
