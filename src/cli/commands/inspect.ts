/** `inspect` of several objects: a JSON array; what is missing is said last. */
import { printableData } from '../../base/printable.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, OBJECT_FORMAT_FLAG } from '../parser/command.ts'
import type { CommandContext, Console, Flag } from '../parser/command.ts'
import { ApiError } from '../client/connection.ts'
import { meantObject } from '../parser/object-names.ts'
import { writeTemplateResult } from '../output/safe-console.ts'

/** Flags of all inspect commands. */
export const INSPECT_FLAGS: readonly Flag[] = [
  {
    ...OBJECT_FORMAT_FLAG,
    help: "Format output: 'json' (all on one line), or a Go template such as '{{.ID}}'",
  },
]

/**
 * How one object is found, and what is said when the daemon has none (by default its own words).
 */
interface Inspection<T> {
  /** Of the objects, if not as they are on the command line. */
  readonly names?: readonly string[]
  readonly load: (reference: string) => Promise<T>
  readonly missing?: (reference: string) => string
  /** The object for people, where there is a `--pretty`. */
  readonly text?: (object: T) => string
}

/**
 * Prints one object as `--format` says; resolves to whether it said anything. @throws CommandError
 */
export async function printObject(
  { console }: CommandContext,
  given: Arguments,
  object: unknown,
): Promise<boolean> {
  const format = given.text('format')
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
  given: Arguments,
  inspection: Inspection<T>,
): Promise<number> {
  const print = await printer(console, given, inspection)
  const found: T[] = []
  const problems: string[] = []
  for (const reference of inspection.names ?? given.positionals) {
    try {
      found.push(await inspection.load(reference))
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      const said = error.status === 404 ? inspection.missing?.(reference) : undefined
      const problem = said ?? `Error response from daemon: ${error.message}`
      problems.push(problem + (error.status === 404 ? await meantObject(client, problem) : ''))
    }
  }
  print(found)
  for (const problem of problems) console.writeError(`${problem}\n`)
  return problems.length === 0 ? 0 : 1
}

/** @throws CommandError for two forms at once */
async function printer<T>(
  console: Console,
  given: Arguments,
  { text }: Inspection<T>,
): Promise<(found: readonly T[]) => void> {
  const format = given.text('format')
  if (format !== undefined && format !== 'json' && !given.flag('pretty')) {
    const { objectText } = await import('../output/template.ts')
    return (found) => {
      const results = found.map((one) => `${objectText(format, one)}\n`)
      writeTemplateResult(console, format, results.join(''))
    }
  }
  if (text === undefined || !given.flag('pretty')) {
    const indentation = format === 'json' ? 0 : 4
    return (found) => console.write(`${JSON.stringify(found, null, indentation)}\n`)
  }
  if (format !== undefined) {
    throw new CommandError('--format is incompatible with human friendly format')
  }
  return (found) => console.write(found.map((one) => text(printableData(one))).join('\n'))
}
