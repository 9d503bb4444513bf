/** Argument parsing for scripts. `--help` and bad arguments print the usage, not a stack trace. */
import { parseArgs, type ParseArgsConfig } from 'node:util'

/** The `--help` option that every script accepts. */
export const HELP = { type: 'boolean', short: 'h', default: false } as const

/** Parses the command line. Prints the usage and exits if it is invalid or contains `--help`. */
export function parseCommandLine<T extends ParseArgsConfig>(
  usage: string,
  config: T,
): ReturnType<typeof parseArgs<T>> {
  try {
    const parsed = parseArgs(config)
    if ('help' in parsed.values && parsed.values['help'] === true) exitWithUsage(usage)
    return parsed
  } catch (error) {
    if (!(error instanceof TypeError)) throw error
    return exitWithUsage(usage, error.message)
  }
}

/** Prints the usage and exits: with code 2 if there is a `problem`, otherwise with 0. */
export function exitWithUsage(usage: string, problem?: string): never {
  if (problem === undefined) process.stdout.write(usage)
  else process.stderr.write(`${problem}\n${usage}`)
  process.exit(problem === undefined ? 0 : 2)
}

/** Prints a problem that the user can fix, and exits with code 1. */
export function exitWithError(reason: string): never {
  process.stderr.write(`${reason}\n`)
  process.exit(1)
}
