/** Makes the carried programs available to this process, whose search path is also global. */
import { existsSync, statSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Logger } from '../../base/log.ts'
import { freeBytes } from '../disk-space.ts'
import { findTool } from '../find-tool.ts'
import { NODE_PROGRAMS, PROGRAMS, type HostProgram } from '../requirements/programs.ts'
import { addToToolPath, isCarriedTool } from '../search-path.ts'
import { executionObstacle, needsCarriedCopy } from './choice.ts'
import { carriedFiles } from './manifest.ts'
import { NodePrograms } from './node-programs.ts'
import { ProgramDirectory, linksPath, programsPath } from './program-directory.ts'
import { type CleanUpComponents } from '../clean-ups.ts'

const MEMORY_DIRECTORY = '/dev/shm'
/** About twice the size of the required programs. */
const TEMPORARY_BYTES = 32 * 1024 ** 2

/** Set only in a daemon that carries programs, or whose predecessor has unpacked some. */
let nodePrograms: NodePrograms | undefined

/** Lets the daemon unpack programs into its data directory, which it must have locked. */
export function openNodePrograms(
  { log, cleanUps }: { readonly log: Logger } & CleanUpComponents,
  dataDirectory: string,
): NodePrograms | undefined {
  const files = carriedFiles()
  const path = programsPath(dataDirectory)
  if (files === undefined && !existsSync(path)) return undefined
  nodePrograms = new NodePrograms({ files, log, cleanUps }, { path })
  addToToolPath(linksPath(path))
  return nodePrograms
}

/**
 * Unpacks or repairs a program if the daemon carries it and the host has no good copy.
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

/** Returns the version of the carried copy if a daemon would use it in place of the host's. */
export async function carriedVersionFor(
  program: HostProgram,
  dataDirectory: string,
): Promise<string | undefined> {
  const version = carriedFiles()?.programs[program.name]?.version
  if (version === undefined || executionObstacle(programsPath(dataDirectory))) return undefined
  return (await needsCarriedCopy(program, { isInUse: false })) ? version : undefined
}

/**
 * Runs a command's work with the required programs that a daemon would have. Those that the node
 * has not unpacked yet go into a temporary directory, so that the command leaves nothing behind.
 */
export async function withRequiredPrograms<T>(
  dataDirectory: string,
  work: () => Promise<T>,
): Promise<T> {
  useNodePrograms(dataDirectory)
  const files = carriedFiles()
  if (files === undefined) return await work()
  await using resources = new AsyncDisposableStack()
  const { path } = resources.use(await mkdtempDisposable(join(await temporaryParent(), 'skein-')))
  const directory = new ProgramDirectory(path)
  for (const program of [...NODE_PROGRAMS, PROGRAMS.groupadd]) {
    if (program.files.some((file) => isCarriedTool(findTool(file) ?? ''))) continue
    if ((await carriedVersionFor(program, dataDirectory)) === undefined) continue
    await directory.add(files, program, { mayUseReserve: true })
  }
  resources.use(addToToolPath(linksPath(path)))
  return await work()
}

/** The executable loads its addons from one of the same two directories. */
async function temporaryParent(): Promise<string> {
  const isUsable =
    existsSync(MEMORY_DIRECTORY) &&
    executionObstacle(MEMORY_DIRECTORY) === undefined &&
    (await freeBytes(MEMORY_DIRECTORY)) > TEMPORARY_BYTES
  return isUsable ? MEMORY_DIRECTORY : tmpdir()
}
