/** The flags and the exit code that all dry runs share. */
import type { Arguments } from '../parser/arguments.ts'
import { usageError, type Flag } from '../parser/command.ts'

/** The exit code of a dry run that would change something. */
export const EXIT_CHANGED = 10

export const DRY_RUN_FLAGS: readonly Flag[] = [
  {
    name: 'dry-run',
    kind: 'boolean',
    help: 'Only show what the command would do; exit with 10 if anything would change',
  },
  {
    name: 'format',
    kind: 'string',
    help: "Format the output of --dry-run: 'json' or a Go template such as '{{.Changed}}'",
  },
]

/** Call it unless the command is a dry run. @throws CommandError */
export function rejectFormat(args: Arguments): void {
  if (!args.has('format')) return
  const message = '--format and --json can only be used with --dry-run'
  throw usageError(message)
}
