/** Adds `--dry-run` to a command. The code behind the flag is loaded only when it is given. */
import { CommandError, EXIT_INVALID_FLAG } from '../parser/command.ts'
import type { Command, Flag } from '../parser/command.ts'

const DRY_RUN_FLAGS: readonly Flag[] = [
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

const MISPLACED_FLAG =
  'This is not a dry run: --dry-run comes after the image, so it is passed to the container.\n'

/**
 * In a dry run, `command` runs with `--detach`, without standard output, and with a client that
 * records its writes instead of sending them.
 */
export function withDryRun(command: Command): Command {
  return {
    ...command,
    flags: [...command.flags, ...DRY_RUN_FLAGS],
    async run(context, args) {
      if (args.flag('dry-run')) {
        const { dryRun } = await import('./dry-run.ts')
        return await dryRun(command, context, args)
      }
      if (args.has('format')) {
        const message = '--format and --json can only be used with --dry-run'
        throw new CommandError(message, { exitCode: EXIT_INVALID_FLAG, showUsage: true })
      }
      if (command.flagsFirst === true && args.positionals.includes('--dry-run')) {
        context.console.writeError(MISPLACED_FLAG)
      }
      return await command.run(context, args)
    },
  }
}
