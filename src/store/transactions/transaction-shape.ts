/** The minimum shape of a transaction. A malformed one is rejected before anything is applied. */
import { SwarmError } from '../../base/errors.ts'
import { origin } from '../audit/audit-event.ts'
import { featuresAt } from '../features.ts'
import { FIRST_FORMAT } from '../format.ts'
import type { PlainRecord } from '../plain-value.ts'
import { fields, identifier, listOf, maybe, natural, oneOf, record, text } from './shape.ts'
import type { Rule } from './shape.ts'
import { TABLES, definitionOf } from '../tables.ts'
import type { TableDefinitions, TableName } from '../tables.ts'
import { ENDPOINT_FIELDS } from '../tables/attachments.ts'
import { COPY_STATES } from '../tables/image-copies.ts'
import { nodeDescription } from '../tables/nodes.ts'
import { TASK_STATES, taskStatus } from '../tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX, type Action, type Transaction } from './transaction.ts'

const ACTIONS: { readonly [T in Action['type']]: Rule } = {
  create: fields({ table: text, object: record }),
  update: fields({ table: text, object: record, version: natural }),
  remove: fields({ table: text, id: identifier, version: maybe(natural) }),
  observeTask: fields({ id: identifier, nodeId: identifier, status: taskStatus }),
  desireTask: fields({ id: identifier, desiredState: oneOf(TASK_STATES) }),
  observeNode: fields({
    id: identifier,
    description: nodeDescription,
    addresses: listOf(text),
    advertiseHost: text,
  }),
  observeCopy: fields({
    id: identifier,
    nodeId: identifier,
    state: oneOf(COPY_STATES),
    message: text,
  }),
  recordRepositories: fields({ ids: listOf(identifier) }),
  restartTask: fields({
    predecessor: identifier,
    nodeId: identifier,
    status: taskStatus,
    successorStatus: taskStatus,
  }),
  seal: fields({
    service: identifier,
    version: natural,
    part: text,
    boxes: listOf(fields({ place: text, box: text })),
    taskKeys: record,
  }),
  reloadTask: fields({
    id: identifier,
    configs: listOf(record),
    reload: fields({ specVersion: natural, signal: text }),
  }),
  attachContainer: fields(ENDPOINT_FIELDS),
  useTask: fields({ id: identifier }),
  raiseFormat: fields({ cluster: identifier, format: natural, release: text }),
}

/** The first format that has each action. Defaults to 1. */
const ACTION_SINCE: { readonly [T in Action['type']]?: number } = {
  raiseFormat: 2,
  seal: 2,
  observeCopy: 2,
  reloadTask: 2,
  useTask: 2,
  attachContainer: 2,
  recordRepositories: 3,
}

const RULES: ReadonlyMap<unknown, Rule> = new Map(Object.entries(ACTIONS))

const header = fields({ requestId: identifier, at: text, actions: listOf(record) })

/** The format and tables with which a transaction is encoded and decoded. */
export interface TransactionRules {
  readonly format?: number | undefined
  readonly tables?: TableDefinitions | undefined
}

/** Returns the oldest format that supports `action`. */
export function minimumFormatFor(action: Action, tables: TableDefinitions = TABLES): number {
  const table = 'table' in action ? definitionOf(tables, action.table).since : undefined
  return Math.max(ACTION_SINCE[action.type] ?? FIRST_FORMAT, table ?? FIRST_FORMAT)
}

/**
 * Checks that `value` is a valid transaction in the given format.
 * @throws INVALID_ARGUMENT naming the first problem
 */
export function asTransaction(
  value: unknown,
  { format = FIRST_FORMAT, tables = TABLES }: TransactionRules = {},
): Transaction {
  const shapeProblem = header(value)
  if (shapeProblem !== undefined) throw invalidTransaction(shapeProblem)
  const transaction = value as Transaction
  const originProblem = featuresAt(format).auditEvents
    ? maybe(origin)(transaction.origin)
    : undefined
  if (originProblem !== undefined) throw invalidTransaction(`origin ${originProblem}`)
  if (transaction.actions.length > TRANSACTION_ACTIONS_MAX) {
    throw invalidTransaction(`more than ${TRANSACTION_ACTIONS_MAX} actions`)
  }
  for (const [position, action] of transaction.actions.entries()) {
    const problem = actionProblem(action as unknown as PlainRecord, tables)
    if (problem !== undefined) throw invalidTransaction(`action ${position} ${problem}`)
    if (minimumFormatFor(action, tables) > format) {
      throw invalidTransaction(`action ${position} is unknown to format ${format}`)
    }
  }
  return transaction
}

function actionProblem(action: PlainRecord, tables: TableDefinitions): string | undefined {
  const { type, table, object } = action
  const rule = RULES.get(type)
  if (rule === undefined) return 'has an unknown type'
  const shapeProblem = rule(action)
  if (shapeProblem !== undefined) return shapeProblem
  if (type !== 'create' && type !== 'update' && type !== 'remove') return undefined
  const name = table as TableName
  if (!Object.hasOwn(tables, name)) return `has an unknown table "${String(table)}"`
  const problem = type === 'remove' ? undefined : definitionOf(tables, name).shape(object)
  return problem === undefined ? undefined : `object ${problem}`
}

function invalidTransaction(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `transaction: ${reason}`)
}
