/** Turns zod's issues into sentences. It imports no code from zod, which is loaded on demand. */
import type { ZodError, core } from 'zod'

const UNITS: Readonly<Record<string, string>> = { array: 'item', set: 'item', string: 'character' }

export function isSchemaError(error: unknown): error is ZodError {
  return error instanceof Error && error.name === 'ZodError'
}

/** Describes an issue without its location. A schema's own message is kept. */
export function issueText(issue: core.$ZodIssue): string {
  if (!/^Too (?:big|small):/.test(issue.message)) return issue.message
  if (issue.code !== 'too_big' && issue.code !== 'too_small') return issue.message
  const [limit, inclusive, exclusive] =
    issue.code === 'too_big'
      ? [issue.maximum, 'at most', 'less than']
      : [issue.minimum, 'at least', 'more than']
  const relation = issue.inclusive === false ? exclusive : inclusive
  const amount = `${issue.exact === true ? 'exactly' : relation} ${limit}`
  const unit = UNITS[issue.origin]
  if (unit === undefined) return `must be ${amount}`
  return `must have ${amount} ${unit}${limit === 1 ? '' : 's'}`
}

/** Describes the first issue, after its field, or after `whole` if it concerns the whole value. */
export function schemaErrorText({ issues: [issue] }: ZodError, whole = ''): string {
  const where = issue?.path.join('.') || whole
  const text = issue === undefined ? 'invalid' : issueText(issue)
  return where === '' ? text : `${where}: ${text}`
}
