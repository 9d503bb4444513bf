/**
 * Shared implementation of the `inspect` commands: prints the objects as a JSON array, followed by
 * errors for any that were not found.
 */
import { printableData } from '../../base/printable.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, OBJECT_FORMAT_FLAG } from '../parser/command.ts'
import type { CommandContext, Console, Flag } from '../parser/command.ts'
import { ApiError } from '../../client/connection.ts'
import { suggestObject } from '../parser/object-names.ts'
import { writeTemplateResult } from '../output/safe-console.ts'

/** Flags common to all inspect commands. */
export const INSPECT_FLAGS: readonly Flag[] = [
  {
    ...OBJECT_FORMAT_FLAG,
    short: 'f',
    help: "Format output: 'json' (on a single line) or a Go template such as '{{.ID}}'",
  },
]

export const PRETTY_FLAG: Flag = {
  name: 'pretty',
  kind: 'boolean',
  help: 'Print the information in a human friendly format',
}

/**
 * Describes how to load an object and how to report a missing one (by default, with the daemon's
 * message).
 */
interface InspectOptions<T> {
  /** The objects to inspect. Defaults to the positional arguments. */
  readonly names?: readonly string[]
  readonly load: (reference: string) => Promise<T>
  readonly missing?: (reference: string) => string
  /** Formats an object for `--pretty`, if the command supports it. */
  readonly text?: (object: T) => string
}

/**
 * Prints an object using `--format`. Resolves to false, without printing, if no format was given.
 * @throws CommandError
 */
export async function printObject(
  { console }: Pick<CommandContext, 'console'>,
  args: Arguments,
  object: unknown,
): Promise<boolean> {
  const format = args.text('format')
  if (format === undefined || format === '') return false
  if (format === 'json') {
    console.write(`${JSON.stringify(object)}\n`)
    return true
  }
  const { objectText } = await import('../output/template.ts')
  writeTemplateResult(console, format, `${objectText(format, object)}\n`)
  return true
}

/** Prints each object that is found. Resolves to the exit code. */
export async function inspectAll<T>(
  { client, console }: CommandContext,
  args: Arguments,
  options: InspectOptions<T>,
): Promise<number> {
  const print = await createPrinter(console, args, options)
  const found: T[] = []
  const problems: string[] = []
  for (const reference of options.names ?? args.positionals) {
    try {
      found.push(await options.load(reference))
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      const notFound = error.status === 404 ? options.missing?.(reference) : undefined
      const problem = notFound ?? `Error response from daemon: ${error.message}`
      problems.push(problem + (error.status === 404 ? await suggestObject(client, problem) : ''))
    }
  }
  print(found)
  for (const problem of problems) console.writeError(`${problem}\n`)
  return problems.length === 0 ? 0 : 1
}

/**
 * Returns a function that prints the objects in the requested format.
 * @throws CommandError if both `--format` and `--pretty` are given
 */
async function createPrinter<T>(
  console: Console,
  args: Arguments,
  { text }: InspectOptions<T>,
): Promise<(found: readonly T[]) => void> {
  const format = args.text('format')
  if (format !== undefined && format !== 'json' && !args.flag('pretty')) {
    const { objectText } = await import('../output/template.ts')
    return (found) => {
      const results = found.map((object) => `${objectText(format, object)}\n`)
      writeTemplateResult(console, format, results.join(''))
    }
  }
  if (text === undefined || !args.flag('pretty')) {
    const indentation = format === 'json' ? 0 : 4
    return (found) => console.write(`${JSON.stringify(found, null, indentation)}\n`)
  }
  if (format !== undefined) {
    throw new CommandError('--format is incompatible with human friendly format')
  }
  return (found) => console.write(found.map((object) => text(printableData(object))).join('\n'))
}
