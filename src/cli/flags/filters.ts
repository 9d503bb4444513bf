/** Parses the repeatable `--filter key=value` flag. */
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, EXIT_INVALID_FLAG } from '../parser/command.ts'

/**
 * Returns the filter values, grouped by key.
 * @throws CommandError with Docker's message
 */
export function parseFilters(args: Arguments): Record<string, string[]> {
  const filters: Record<string, string[]> = {}
  for (const text of args.list('filter')) {
    const separator = text.indexOf('=')
    if (separator < 1) {
      throw new CommandError(
        `invalid argument "${text}" for "-f, --filter" flag: ` +
          'bad format of filter (expected name=value)',
        { exitCode: EXIT_INVALID_FLAG, showUsage: true },
      )
    }
    const key = text.slice(0, separator).trim().toLowerCase()
    filters[key] = [...(filters[key] ?? []), text.slice(separator + 1).trim()]
  }
  return filters
}
