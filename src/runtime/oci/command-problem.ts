/**
 * Finds out from a container's files why its command could not be started. Clients choose the exit
 * codes 126 and 127 by phrases in the error, and runtimes reword their errors between releases.
 */
import type { Stats } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join, relative, resolve } from 'node:path'
import { SwarmError, errorText, isSwarmError, hasErrno } from '../../base/errors.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { notFoundText, startFailureExitCode, toDockerWording } from '../../formats/start-failure.ts'
import { findInRoot } from '../../host/files/rooted-files.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import type { OciMount } from '../shared/mounts.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import type { OciSpec } from './spec.ts'

const ANY_EXECUTE_BIT = 0o111

interface ContainerFiles {
  readonly root: string
  /** The mounts that are not visible under `root`, because the container was never created. */
  readonly mounts?: readonly OciMount[]
}

/**
 * Returns the runtime's `reason` in Docker's wording. If that says nothing about the command, but
 * the command cannot be run, the result begins with what is wrong with it.
 */
export async function explainStartFailure(
  reason: string,
  process: OciSpec['process'],
  files: ContainerFiles,
): Promise<string> {
  const text = toDockerWording(reason)
  // Docker passes on "not a directory" too, although its clients have no exit code for it.
  if (startFailureExitCode(text) !== undefined || text.includes('not a directory')) return text
  const problem = await findCommandProblem(process, files)
  return problem === undefined ? text : `${problem} (${text})`
}

/** Returns a monitor's error, with an explanation if the container's command is the problem. */
export async function explainFailure(files: TaskFiles, error: unknown): Promise<unknown> {
  const spec = (await readJsonFile(join(files.directory, 'config.json'))) as OciSpec | undefined
  if (spec === undefined || !isSwarmError(error, 'RUNTIME_FAILED')) return error
  const subject = `container ${files.id}: `
  const reason = errorText(error).replace(subject, '')
  const container = { root: join(files.directory, 'rootfs'), mounts: spec.mounts }
  const text = await explainStartFailure(reason, spec.process, container)
  return text === toDockerWording(reason) ? error : new SwarmError('RUNTIME_FAILED', subject + text)
}

async function findCommandProblem(
  process: OciSpec['process'],
  files: ContainerFiles,
): Promise<string | undefined> {
  // The casts are safe because `buildOciSpec` always sets both fields.
  const [[program = ''], cwd] = [process['args'] as readonly string[], process['cwd'] as string]
  const searchPath = process.env.findLast((entry) => entry.startsWith('PATH='))?.slice(5) ?? ''
  const directories = program.includes('/') ? [''] : searchPath.split(':')
  const candidates = await Promise.all(
    directories.map((directory) => statInContainer(files, resolve(cwd, directory, program))),
  )
  const found = candidates.filter((stats) => stats !== undefined)
  if (found.some((stats) => stats.isFile() && (stats.mode & ANY_EXECUTE_BIT) !== 0))
    return undefined
  return found.length === 0 ? notFoundText(program) : `exec: "${program}": permission denied`
}

async function statInContainer(
  { root, mounts = [] }: ContainerFiles,
  path: string,
): Promise<Stats | undefined> {
  const mount = mounts.findLast(({ destination }) => isAtOrBelow(path, destination))
  if (mount !== undefined && mount.type !== 'bind') return undefined
  try {
    if (mount?.destination === path) return await stat(mount.source)
    const inside = relative(mount?.destination ?? '/', path)
    await using location = await findInRoot(mount?.source ?? root, inside, { followsLast: true })
    return location.stats
  } catch (error) {
    const isUnresolved = isSwarmError(error, 'NOT_FOUND', 'INVALID_ARGUMENT')
    if (isUnresolved || hasErrno(error, 'ENOENT', 'ENOTDIR', 'ENAMETOOLONG')) return undefined
    throw error
  }
}
