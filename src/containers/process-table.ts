/** Lists a container's processes using the host's ps(1), unless its runtime does that. */
import { isSwarmError, invalidArgument, SwarmError } from '../base/errors.ts'
import { runCommand } from '../host/run-command.ts'
import type { ProcessTable, StatsCapability } from '../runtime/capabilities.ts'

/** The arguments that Docker passes to ps by default. */
const DEFAULT_PS_ARGUMENTS = '-ef'

/** @throws INVALID_ARGUMENT, UNAVAILABLE */
export async function listProcesses(
  stats: StatsCapability,
  directory: string,
  psArguments: string,
): Promise<ProcessTable> {
  if (stats.processTable === undefined) {
    return readProcessTable(await stats.processes(directory), psArguments)
  }
  if (['', DEFAULT_PS_ARGUMENTS].includes(psArguments.trim())) return stats.processTable(directory)
  throw invalidArgument('top: a sandbox lists its own processes and accepts no options for ps')
}

/** @throws INVALID_ARGUMENT if ps rejects the arguments or prints no PID column; UNAVAILABLE */
async function readProcessTable(
  pids: readonly number[],
  psArguments: string,
): Promise<ProcessTable> {
  const fields = (psArguments || DEFAULT_PS_ARGUMENTS).split(/\s+/).filter((word) => word !== '')
  const { code, stdout, stderr } = await runPs(fields)
  if (code !== 0) throw invalidArgument(`ps: ${stderr.trim()}`)
  const [header = '', ...lines] = stdout.trimEnd().split('\n')
  const titles = header.trim().split(/\s+/)
  const column = titles.indexOf('PID')
  if (column < 0) {
    throw invalidArgument("Couldn't find PID field in ps output")
  }
  const containerPids = new Set(pids.map(String))
  const rows = lines.map((line) => splitColumns(line, titles.length))
  return { titles, rows: rows.filter((row) => containerPids.has(row[column] ?? '')) }
}

async function runPs(fields: readonly string[]): ReturnType<typeof runCommand> {
  try {
    return await runCommand(['ps', ...fields])
  } catch (cause) {
    if (!isSwarmError(cause, 'UNAVAILABLE')) throw cause
    const message = 'top: ps is not installed on this node; install the procps package'
    throw new SwarmError('UNAVAILABLE', message, { cause })
  }
}

/** Splits a line into columns. The last one, the command line, may contain spaces. */
function splitColumns(line: string, count: number): readonly string[] {
  const fields = line.trim().split(/\s+/)
  return [...fields.slice(0, count - 1), fields.slice(count - 1).join(' ')]
}
