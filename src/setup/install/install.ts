/**
 * Implements `skein daemon --install`. Every step can be repeated, and the daemon is restarted if
 * it differs from what is installed, so a second run finishes an interrupted one.
 */
import { realpath, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { isSea } from 'node:sea'
import { writeFileDurably } from '../../base/durable-file.ts'
import { hasErrno, preconditionError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { withRequiredPrograms } from '../../host/carried/provide.ts'
import { makeDirectoryDurably } from '../../host/files/durable-directory.ts'
import { packageVersion } from '../../host/program-files.ts'
import { runCommand, runTool } from '../../host/run-command.ts'
import { readLaunch } from '../trials/launch.ts'
import { LAUNCHER } from '../trials/launcher.ts'
import { exists, isSameFile, isTrialRunning, trialFiles } from '../trials/trial-files.ts'
import { hasSelinux } from '../../runtime/oci/security/selinux.ts'
import { lockHolder } from '../data-directory/data-lock.ts'
import { DATA_DIRECTORY_DEFAULT, type DaemonOptions } from '../daemon-options.ts'
import {
  LOAD_WATCHDOG_DRIVER,
  WATCHDOG_DROP_IN,
  WATCHDOG_DROP_IN_PATH,
  hardwareWatchdogState,
} from './hardware-watchdog.ts'
import { LOCAL_PATHS, PACKAGE_PATHS, SETTINGS_PATH } from './paths.ts'
import {
  assertNoDaemonByHand,
  assertNoOptionsInUnit,
  assertPrograms,
  assertOwnDirectory,
  isDebianPackageInstalled,
} from './prerequisites.ts'
import {
  chooseProgram,
  copyThisExecutable,
  holdsThisExecutable,
  type UnitProgram,
} from './program.ts'
import { INSTALL_MODULE } from './selinux-module.ts'
import { startUnit, systemctl, unitProperty } from './service.ts'
import { parseSettings, type Settings } from './settings-file.ts'
import { GROUPS, UNIT_MARKER, UNIT_NAME, systemdUnit } from './unit.ts'
import { SOCKET_PATH_DEFAULT } from '../../base/socket-paths.ts'

/** Changing a module compiles the whole SELinux policy. */
const MODULE_TIMEOUT_MS = 600_000

/** Prints one line of progress. */
export type Report = (line: string) => void

interface InstallRequest {
  /** The content that the settings file should have. */
  readonly settingsText: string
  /** The options that result from those settings. */
  readonly options: DaemonOptions
  /** Whether the executable of the Debian package may be replaced. */
  readonly isForced: boolean
  /** Whether to turn the hardware watchdog on. Otherwise it is left as it is. */
  readonly usesWatchdog: boolean
}

/** @throws FAILED_PRECONDITION before it changes anything; RUNTIME_FAILED, STORAGE_FULL */
export async function install(request: InstallRequest, report: Report): Promise<void> {
  const { settingsText, options } = request
  const isPackaged = await isDebianPackageInstalled()
  const program = isPackaged ? packagedProgram(request) : await chooseProgram()
  const { executable } = program
  const needsCopy = isSea() && !(await holdsThisExecutable(executable))
  await withRequiredPrograms(options.dataDirectory, async () => {
    await assertInstallable(options)
    if (request.usesWatchdog) await assertHardwareWatchdog()
    if (!needsCopy) await assertNotOnTrial(executable)
    await addGroups(report)
  })

  await writeSettings(settingsText, report)
  // A package that has the launcher also has the right unit.
  const keepsUnit = isPackaged && (await exists(PACKAGE_PATHS.launcher))
  if (needsCopy) {
    await copyThisExecutable(executable)
    report(`Installed ${executable}`)
  }
  const isUnitNew = !keepsUnit && (await writeUnit(program, options, report))
  const hasNewModule = await changeModule(INSTALL_MODULE, report)
  if (request.usesWatchdog) await maybeWrite(WATCHDOG_DROP_IN_PATH, WATCHDOG_DROP_IN, 0o644, report)
  await systemctl('daemon-reload')
  await systemctl('enable', '--force', UNIT_NAME)

  const isCurrent =
    !isUnitNew && !hasNewModule && (await isRunning(executable, parseSettings(settingsText)))
  if (!isCurrent) report('Starting the daemon')
  await startUnit(isCurrent ? 'start' : 'restart')
  report(`Skein ${packageVersion()} is running as ${UNIT_NAME}`)
  if (options.socketPath !== SOCKET_PATH_DEFAULT) {
    report(`To reach it, run: export SKEIN_HOST=unix://${options.socketPath}`)
  }
}

function packagedProgram({ isForced }: InstallRequest): UnitProgram {
  if (isForced && isSea()) return { executable: PACKAGE_PATHS.executable }
  const force = isSea() ? `, or add --force to replace ${PACKAGE_PATHS.executable}` : ''
  throw preconditionError(
    'the Debian package of Skein is installed and has its own service; set options in ' +
      `${SETTINGS_PATH} and upgrade with apt${force}`,
  )
}

async function assertInstallable(options: DaemonOptions): Promise<void> {
  await assertPrograms(options)
  if ((await unitProperty('LoadState')) === 'masked') {
    throw preconditionError(`${UNIT_NAME} is masked; run "systemctl unmask skein" and try again`)
  }
  assertNoOptionsInUnit((await readTextFile(LOCAL_PATHS.unit)) ?? '')
  await assertNoDaemonByHand(options.dataDirectory)
  const saved = parseSettings((await readTextFile(SETTINGS_PATH)) ?? '')
  const inUse = saved['SKEIN_DATA_DIR'] || DATA_DIRECTORY_DEFAULT
  if (options.dataDirectory !== inUse) assertOwnDirectory(options.dataDirectory)
  if ((await lockHolder(inUse)) === undefined) return
  if (await isSameFile(inUse, options.dataDirectory)) return
  throw preconditionError(
    `a daemon is using ${inUse}, and a new data directory would abandon its containers; ` +
      'stop the daemon and move or purge its data first',
  )
}

async function assertHardwareWatchdog(): Promise<void> {
  if ((await hardwareWatchdogState()) !== 'absent') return
  throw preconditionError(
    `no hardware watchdog was found; ${LOAD_WATCHDOG_DRIVER}, or omit --hardware-watchdog`,
  )
}

/** A release on trial must not replace the launcher that may have to roll it back. */
async function assertNotOnTrial(executable: string): Promise<void> {
  if (!(await isTrialRunning(trialFiles(executable)))) return
  throw preconditionError(
    `${executable} is a new release that is still on trial; wait until the upgrade has finished, ` +
      'or roll it back with "systemctl restart skein"',
  )
}

async function addGroups(report: Report): Promise<void> {
  for (const group of GROUPS) {
    if ((await runCommand(['getent', 'group', group])).code === 0) continue
    await runTool(['groupadd', '--system', group])
    report(`Created the group ${group}`)
  }
}

/** Runs a script from `selinux-module.ts`. Returns whether it has changed the policy. */
export async function changeModule(script: string, report: Report): Promise<boolean> {
  if (!hasSelinux()) return false
  const output = await runTool(['sh', '-ec', script], { timeoutMs: MODULE_TIMEOUT_MS })
  if (output !== '') report(output.trim())
  return output !== ''
}

/** Keeps the mode of an existing file, and follows a symbolic link. */
async function writeSettings(text: string, report: Report): Promise<void> {
  const isNew = !(await exists(SETTINGS_PATH))
  const path = isNew ? SETTINGS_PATH : await realpath(SETTINGS_PATH)
  const mode = isNew ? 0o644 : (await stat(path)).mode & 0o777
  await maybeWrite(path, text, mode, report)
}

/** Writes the launcher and the unit. Returns whether the unit has changed. */
async function writeUnit(
  program: UnitProgram,
  { dataDirectory }: DaemonOptions,
  report: Report,
): Promise<boolean> {
  const { launcher, unit } = LOCAL_PATHS
  await maybeWrite(launcher, LAUNCHER, 0o755, report)
  await backUpHandWrittenUnit(report)
  return maybeWrite(unit, systemdUnit({ ...program, launcher, dataDirectory }), 0o644, report)
}

export async function backUpHandWrittenUnit(report: Report): Promise<void> {
  const unit = (await readTextFile(LOCAL_PATHS.unit)) ?? ''
  if (unit === '' || unit.startsWith(UNIT_MARKER)) return
  const backup = `${LOCAL_PATHS.unit}.bak`
  await writeFileDurably(backup, Buffer.from(unit))
  report(`Saved the existing unit as ${backup}`)
}

/** Returns false if the file already has this content. */
async function maybeWrite(
  path: string,
  text: string,
  mode: number,
  report: Report,
): Promise<boolean> {
  if ((await readTextFile(path)) === text) return false
  await makeDirectoryDurably(dirname(path), 0o755)
  await writeFileDurably(path, Buffer.from(text), mode)
  report(`Wrote ${path}`)
  return true
}

/**
 * Whether the unit's daemon runs this file with these settings. It is never true for an npm
 * package, because nothing shows which code its daemon has loaded.
 */
async function isRunning(executable: string, settings: Settings): Promise<boolean> {
  try {
    const launch = await readLaunch(Number(await unitProperty('MainPID')))
    return (
      launch.hasLauncher &&
      Object.entries(settings).every(([name, value]) => launch.environment[name] === value) &&
      (await isSameFile(launch.runningFile, executable))
    )
  } catch (error) {
    // The PID is 0 while the daemon is not running.
    if (hasErrno(error, 'ENOENT', 'ESRCH')) return false
    throw error
  }
}
