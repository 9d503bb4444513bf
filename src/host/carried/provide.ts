/** Makes the carried programs available to this process, whose search path is also global. */
import { existsSync, statSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Logger } from '../../base/log.ts'
import { findTool } from '../find-tool.ts'
import { NODE_PROGRAMS, PROGRAMS, type HostProgram } from '../requirements/programs.ts'
import { addToToolPath, isCarriedTool } from '../search-path.ts'
import { executionObstacle, needsCarriedCopy } from './choice.ts'
import { carriedFiles } from './manifest.ts'
import { NodePrograms } from './node-programs.ts'
import { ProgramDirectory, linksPath, programsPath } from './program-directory.ts'

/** Set only in a daemon whose executable carries programs. */
let nodePrograms: NodePrograms | undefined

/** Lets the daemon unpack programs into its data directory, which it must have locked. */
export function openNodePrograms(log: Logger, dataDirectory: string): void {
  const files = carriedFiles()
  const path = programsPath(dataDirectory)
  if (files !== undefined) nodePrograms = new NodePrograms({ files, log }, { path })
  if (files !== undefined || existsSync(path)) addToToolPath(linksPath(path))
}

/**
 * Unpacks a program if the daemon carries it and the host has no good copy.
 * @throws FAILED_PRECONDITION
 */
export async function provideProgram(program: HostProgram): Promise<void> {
  await nodePrograms?.provide(program)
}

/** Lets a command use the programs that a daemon has unpacked, unless another user owns them. */
export function useNodePrograms(dataDirectory: string): void {
  const links = linksPath(programsPath(dataDirectory))
  if (!existsSync(links)) return
  if ([0, process.geteuid?.()].includes(statSync(dataDirectory).uid)) addToToolPath(links)
}

/** Returns the version of the carried copy if it would be used in place of the host's. */
export async function carriedVersionFor(program: HostProgram): Promise<string | undefined> {
  const carried = carriedFiles()?.programs[program.name]
  const isNeeded = carried !== undefined && (await needsCarriedCopy(program, { isInUse: false }))
  return isNeeded ? carried.version : undefined
}

/**
 * Runs a command's work with all the required programs. Those that neither the host nor the node
 * has are unpacked into a temporary directory, so that the command leaves nothing behind.
 */
export async function withRequiredPrograms<T>(
  dataDirectory: string,
  work: () => Promise<T>,
): Promise<T> {
  useNodePrograms(dataDirectory)
  const files = carriedFiles()
  if (files === undefined) return await work()
  await using resources = new AsyncDisposableStack()
  // The executable loads its addons from one of these two, so one of them allows it.
  const parent = executionObstacle('/dev/shm') === undefined ? '/dev/shm' : tmpdir()
  const { path } = resources.use(await mkdtempDisposable(join(parent, 'skein-')))
  const directory = new ProgramDirectory(files, programsPath(path))
  for (const program of [...NODE_PROGRAMS, PROGRAMS.groupadd]) {
    const carried = files.programs[program.name]
    if (carried === undefined || isCarriedTool(findTool(carried.commands[0] ?? '') ?? '')) continue
    if (await needsCarriedCopy(program, { isInUse: false })) await directory.add(carried)
  }
  resources.use(addToToolPath(linksPath(directory.path)))
  return await work()
}
