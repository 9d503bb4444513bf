/** The processes of a container as ps(1) of this host shows them, in its columns. */
import { SwarmError } from '../base/errors.ts'
import { runCommand } from '../host/run-command.ts'

/** Docker's. */
const ARGUMENTS_DEFAULT = '-ef'

/** One row a process. */
export interface ProcessTable {
  readonly titles: readonly string[]
  readonly rows: readonly (readonly string[])[]
}

/** @throws INVALID_ARGUMENT ps does not know the arguments, or they show no pid; UNAVAILABLE */
export async function readProcessTable(
  pids: readonly number[],
  psArguments: string,
): Promise<ProcessTable> {
  const words = (psArguments || ARGUMENTS_DEFAULT).split(/\s+/).filter((word) => word !== '')
  const { code, stdout, stderr } = await runPs(words)
  if (code !== 0) throw new SwarmError('INVALID_ARGUMENT', `ps: ${stderr.trim()}`)
  const [head = '', ...lines] = stdout.trimEnd().split('\n')
  const titles = head.trim().split(/\s+/)
  const column = titles.indexOf('PID')
  if (column < 0) {
    throw new SwarmError('INVALID_ARGUMENT', "Couldn't find PID field in ps output")
  }
  const wanted = new Set(pids.map(String))
  const rows = lines.map((line) => cells(line, titles.length))
  return { titles, rows: rows.filter((row) => wanted.has(row[column] ?? '')) }
}

async function runPs(words: readonly string[]): ReturnType<typeof runCommand> {
  try {
    return await runCommand(['ps', ...words])
  } catch (cause) {
    const message = 'top: this node has no ps; install the package procps'
    throw new SwarmError('UNAVAILABLE', message, { cause })
  }
}

/** The last one, a command with its arguments, may have spaces. */
function cells(line: string, count: number): readonly string[] {
  const words = line.trim().split(/\s+/)
  return [...words.slice(0, count - 1), words.slice(count - 1).join(' ')]
}
