/**
 * In an entry, a column of a task run (`task-runs.ts`) whose values are all strings without spaces
 * is stored as one string, with spaces between the values. msgpackr copies a long string natively,
 * but a short one character by character, which is several times slower.
 */
import { isRecord, type PlainRecord } from '../plain-value.ts'

const SEPARATOR = ' '

/**
 * The columns that this process joined last. A proposer decodes its own entry a moment later, and
 * reusing their strings saves splitting the text and interning every ID in it a second time.
 */
let lastJoined: readonly { readonly text: string; readonly words: readonly unknown[] }[] = []

/** Converts a valid transaction to the form in which it is stored. */
export function joinTextColumns(transaction: unknown): unknown {
  const joined: (typeof lastJoined)[number][] = []
  const converted = mapColumns(transaction, (words) => {
    if (!Array.isArray(words) || words.length === 0 || !words.every(isWord)) return words
    const text = words.join(SEPARATOR)
    joined.push({ text, words: [...words] })
    return text
  })
  if (joined.length > 0) lastJoined = joined
  return converted
}

/** Reverses {@link joinTextColumns}, for a transaction that has not been validated yet. */
export function splitTextColumns(transaction: unknown): unknown {
  return mapColumns(transaction, (column) => {
    if (typeof column !== 'string') return column
    return lastJoined.find(({ text }) => text === column)?.words ?? column.split(SEPARATOR)
  })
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
