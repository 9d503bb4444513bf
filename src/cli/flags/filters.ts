/** Parses the repeatable `--filter key=value` flag. */
import type { Arguments } from '../parser/arguments.ts'
import { usageError } from '../parser/command.ts'

/**
 * Returns the filter values, grouped by key.
 * @throws CommandError with Docker's message
 */
export function parseFilters(args: Arguments): Record<string, string[]> {
  const filters = new Map<string, string[]>()
  for (const text of args.list('filter')) {
    const separator = text.indexOf('=')
    if (separator < 1) {
      throw usageError(
        `invalid argument "${text}" for "-f, --filter" flag: ` +
          'bad format of filter (expected name=value)',
      )
    }
    const key = text.slice(0, separator).trim().toLowerCase()
    filters.set(key, [...(filters.get(key) ?? []), text.slice(separator + 1).trim()])
  }
  return Object.fromEntries(filters)
}
