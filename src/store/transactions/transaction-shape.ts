/** The minimum shape of a transaction. A malformed one is rejected before anything is applied. */
import { SwarmError } from '../../base/errors.ts'
import { origin } from '../audit/audit-event.ts'
import { scalingDecision } from '../audit/scaling-decision.ts'
import { violationReport } from '../audit/violation-report.ts'
import { featuresAt, requiredFormat } from '../features.ts'
import { FIRST_FORMAT } from '../format.ts'
import type { PlainRecord } from '../plain-value.ts'
import { fields, identifier, listOf, maybe, natural, oneOf, record, text } from './shape.ts'
import type { Rule } from './shape.ts'
import { TABLES, definitionOf, type TableDefinitions, type TableName } from '../tables.ts'
import { ENDPOINT_FIELDS } from '../tables/attachments.ts'
import { backupStatus } from '../tables/backups.ts'
import { COPY_STATES } from '../tables/image-copies.ts'
import { nodeDescription } from '../tables/nodes.ts'
import { TASK_STATES, taskStatus } from '../tables/tasks.ts'
import { repeatedBytes, taskRun, type EncodedAction } from './task-runs.ts'
import { TRANSACTION_ACTIONS_MAX, TRANSACTION_BYTES_MAX } from './transaction.ts'
import type { Action, Transaction } from './transaction.ts'
import { overrideReport } from '../audit/override-report.ts'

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
  observeBackup: fields({ id: identifier, nodeId: identifier, status: backupStatus }),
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
  scaleService: fields({ id: identifier, specVersion: natural, decision: scalingDecision }),
  useTask: fields({ id: identifier }),
  useVolume: fields({ nodeId: identifier, name: text, action: oneOf(['use', 'update', 'remove']) }),
  exposeSecret: fields({ nodeId: identifier, secretId: identifier }),
  reportViolation: fields({ nodeId: identifier, report: violationReport }),
  reportOverride: fields({ nodeId: identifier, report: overrideReport }),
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
  reportViolation: 3,
  scaleService: 3,
  observeBackup: 4,
  useVolume: 4,
  reportOverride: 4,
  exposeSecret: 5,
}

const RULES: ReadonlyMap<unknown, Rule> = new Map(Object.entries(ACTIONS))

const UNKNOWN_TYPE = 'has an unknown type'

const header = fields({ requestId: identifier, at: text, actions: listOf(record) })

/** The format and tables with which a transaction is encoded and decoded. */
export interface TransactionRules {
  readonly format?: number | undefined
  readonly tables?: TableDefinitions | undefined
}

/** A transaction as an entry holds it. */
interface EncodedTransaction extends Omit<Transaction, 'actions'> {
  readonly actions: readonly EncodedAction[]
}

/** Returns the oldest format that supports `action`. */
export function minimumFormatFor(action: Action, tables: TableDefinitions = TABLES): number {
  if (action.type === 'reportOverride' && action.report.override === 'debug')
    return requiredFormat('debugSessions')
  const table = 'table' in action ? definitionOf(tables, action.table).since : undefined
  return Math.max(ACTION_SINCE[action.type] ?? FIRST_FORMAT, table ?? FIRST_FORMAT)
}

/**
 * Checks that `value` is a valid transaction in the given format.
 * @throws INVALID_ARGUMENT naming the first problem
 */
export function asEncodedTransaction(
  value: unknown,
  { format = FIRST_FORMAT, tables = TABLES }: TransactionRules = {},
): EncodedTransaction {
  const shapeProblem = header(value)
  if (shapeProblem !== undefined) throw invalidTransaction(shapeProblem)
  const transaction = value as EncodedTransaction
  const originProblem = featuresAt(format).auditEvents
    ? maybe(origin)(transaction.origin)
    : undefined
  if (originProblem !== undefined) throw invalidTransaction(`origin ${originProblem}`)
  if (transaction.actions.length > TRANSACTION_ACTIONS_MAX) {
    throw invalidTransaction(`more than ${TRANSACTION_ACTIONS_MAX} actions`)
  }
  for (const [position, action] of transaction.actions.entries()) {
    const problem = encodedActionProblem(action, format, tables)
    if (problem !== undefined) throw invalidTransaction(`action ${position} ${problem}`)
  }
  assertExpansionLimits(transaction.actions)
  return transaction
}

/** Limits what runs expand to, so that a small entry cannot cause an unbounded amount of work. */
function assertExpansionLimits(actions: readonly EncodedAction[]): void {
  const runs = actions.filter((action) => action.type === 'taskRun')
  const count = runs.reduce((sum, { columns }) => sum + columns.id.length - 1, actions.length)
  if (count > TRANSACTION_ACTIONS_MAX) {
    throw invalidTransaction(`more than ${TRANSACTION_ACTIONS_MAX} actions`)
  }
  const bytes = runs.reduce((sum, run) => sum + repeatedBytes(run), 0)
  if (bytes > TRANSACTION_BYTES_MAX) {
    throw invalidTransaction(`${bytes} bytes of tasks are more than ${TRANSACTION_BYTES_MAX}`)
  }
}

function encodedActionProblem(
  action: EncodedAction,
  format: number,
  tables: TableDefinitions,
): string | undefined {
  if (action.type === 'taskRun') {
    return featuresAt(format).taskRuns ? taskRun(action) : UNKNOWN_TYPE
  }
  const problem = actionProblem(action as unknown as PlainRecord, tables)
  if (problem !== undefined) return problem
  return minimumFormatFor(action, tables) > format ? `is unknown to format ${format}` : undefined
}

function actionProblem(action: PlainRecord, tables: TableDefinitions): string | undefined {
  const { type, table, object } = action
  const rule = RULES.get(type)
  if (rule === undefined) return UNKNOWN_TYPE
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
