/** Adds `--dry-run` to a command. The code behind the flag is loaded only when it is given. */
import type { Command } from '../parser/command.ts'
import { DRY_RUN_FLAGS, rejectFormat } from './flags.ts'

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
      rejectFormat(args)
      if (command.flagsFirst === true && args.positionals.includes('--dry-run')) {
        context.console.writeError(MISPLACED_FLAG)
      }
      return await command.run(context, args)
    },
  }
}
