/**
 * Applies an action to several objects. A failure does not stop the remaining objects from being
 * tried, but it sets the exit code.
 */
import type { CommandContext } from '../parser/command.ts'
import { ApiError } from '../../client/connection.ts'
import { suggestObject } from '../parser/object-names.ts'

/** Calls `action` for each reference and prints its result. Resolves to the exit code. */
export async function runForEach(
  { client, console, isDestructive = false }: CommandContext,
  references: readonly string[],
  action: (reference: string) => Promise<string>,
): Promise<number> {
  let exitCode = 0
  for (const reference of references) {
    try {
      console.write(`${await action(reference)}\n`)
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      const maySuggest = error.status === 404 && !isDestructive
      const suggestion = maySuggest ? await suggestObject(client, error.message) : ''
      console.writeError(`Error response from daemon: ${error.message}${suggestion}\n`)
      exitCode = 1
    }
  }
  return exitCode
}
