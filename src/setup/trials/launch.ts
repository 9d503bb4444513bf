/** Finds out how a daemon was installed and started, and whether it can replace its executable. */
import { access, constants, readFile, readlink } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { LAUNCHED_VARIABLE } from '../../host/launch-variables.ts'
import { isSameFile, isTrialRunning, trialFiles } from './trial-files.ts'

export interface Launch {
  readonly kind: 'executable' | 'npm' | 'checkout'
  /** The installed executable. For the other kinds it is Node or the `skein` script. */
  readonly executable: string
  /** Leads to the file that the process runs, even if that has been replaced or deleted. */
  readonly runningFile: string
  readonly hasLauncher: boolean
  /** The variables that the process started with. */
  readonly environment: Readonly<Record<string, string>>
}

/** @throws if the process has exited, or belongs to another user */
export async function readLaunch(pid: number | 'self'): Promise<Launch> {
  const readList = async (name: string): Promise<string[]> =>
    (await readFile(`/proc/${pid}/${name}`, 'utf8')).split('\0').filter((item) => item !== '')
  const variables = (await readList('environ')).map((item) => item.split(/=(.*)/s, 2))
  const environment = Object.fromEntries(variables) as Record<string, string>
  const launched = environment[LAUNCHED_VARIABLE]
  const runningFile = `/proc/${pid}/exe`
  return {
    kind: kindOf(await readList('cmdline')),
    executable: launched ?? (await readlink(runningFile)).replace(/ \(deleted\)$/, ''),
    runningFile,
    hasLauncher: launched !== undefined,
    environment,
  }
}

function kindOf(argv: readonly string[]): Launch['kind'] {
  if (argv.some((argument) => argument.endsWith('dist/cli/main.cjs'))) return 'npm'
  return argv.some((argument) => argument.endsWith('src/cli/main.ts')) ? 'checkout' : 'executable'
}

export interface Obstacle {
  readonly problem: string
  readonly advice: string
}

const OVER_SSH = 'upgrade it over SSH with "skein machine upgrade"'

/** Returns why the daemon cannot upgrade itself, if it cannot. */
export async function findObstacle(launch: Launch): Promise<Obstacle | undefined> {
  const { kind, executable } = launch
  if (kind === 'npm') {
    return { problem: 'Skein was installed with npm', advice: `${OVER_SSH}, or with npm` }
  }
  if (kind === 'checkout') {
    return { problem: 'Skein runs from a checkout', advice: `${OVER_SSH}, or with git` }
  }
  if (!launch.hasLauncher) {
    return {
      problem: 'the daemon was started without the launcher, which rolls back a failed upgrade',
      advice: `run "skein daemon --install" on the node, or ${OVER_SSH}`,
    }
  }
  const unwritable = await findUnwritable(dirname(executable))
  if (unwritable !== undefined) return unwritable
  if (await isSameFile(launch.runningFile, executable)) return undefined
  if (await isTrialRunning(trialFiles(executable))) return undefined
  // A rollback would restore a file that has never run on this node.
  return {
    problem: `${executable} is not the file that the daemon is running`,
    advice: 'restart the daemon with "systemctl restart skein"',
  }
}

async function findUnwritable(directory: string): Promise<Obstacle | undefined> {
  try {
    await access(directory, constants.W_OK)
    return undefined
  } catch (error) {
    if (!hasErrno(error, 'EROFS', 'EACCES', 'EPERM', 'ENOENT')) throw error
    const state = hasErrno(error, 'EROFS') ? 'on a read-only file system' : 'not writable'
    return {
      problem: `${directory} is ${state}`,
      advice: 'make it writable for the daemon, or replace the executable by hand',
    }
  }
}
