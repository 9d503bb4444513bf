/**
 * In an entry, a column of a task run (`task-runs.ts`) whose values are all strings without spaces
 * is stored as one string, with spaces between the values. msgpackr copies a long string natively,
 * but a short one character by character, which is several times slower.
 */
import { isRecord, type PlainRecord } from '../plain-value.ts'

const SEPARATOR = ' '

/** Converts a valid transaction to the form in which it is stored. */
export function joinTextColumns(transaction: unknown): unknown {
  return mapColumns(transaction, (column) =>
    Array.isArray(column) && column.length > 0 && column.every(isWord)
      ? column.join(SEPARATOR)
      : column,
  )
}

/** Reverses {@link joinTextColumns}, for a transaction that has not been validated yet. */
export function splitTextColumns(transaction: unknown): unknown {
  return mapColumns(transaction, (column) =>
    typeof column === 'string' ? column.split(SEPARATOR) : column,
  )
}

function isWord(value: unknown): boolean {
  return typeof value === 'string' && !value.includes(SEPARATOR)
}

function mapColumns(transaction: unknown, convert: (column: unknown) => unknown): unknown {
  if (!isRecord(transaction)) return transaction
  const { actions } = transaction
  if (!Array.isArray(actions) || !actions.some(isRun)) return transaction
  const converted = actions.map((action: unknown) => {
    if (!isRun(action)) return action
    const columns = Object.entries(action.columns).map(([name, column]) => [name, convert(column)])
    return { ...action, columns: Object.fromEntries(columns) as PlainRecord }
  })
  return { ...transaction, actions: converted }
}

function isRun(action: unknown): action is { readonly columns: PlainRecord } {
  return isRecord(action) && action['type'] === 'taskRun' && isRecord(action['columns'])
}
