/**
 * Commands that do one thing to each of several objects: all are tried, and the exit code says
 * whether any failed.
 */
import type { CommandContext } from '../parser/command.ts'
import { ApiError } from '../client/connection.ts'
import { meantObject } from '../parser/object-names.ts'

/** Calls `act` for each reference and prints what it returns. Resolves to the exit code. */
export async function forEach(
  { client, console }: CommandContext,
  references: readonly string[],
  act: (reference: string) => Promise<string>,
): Promise<number> {
  let exitCode = 0
  for (const reference of references) {
    try {
      console.write(`${await act(reference)}\n`)
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      const meant = error.status === 404 ? await meantObject(client, error.message) : ''
      console.writeError(`Error response from daemon: ${error.message}${meant}\n`)
      exitCode = 1
    }
  }
  return exitCode
}
