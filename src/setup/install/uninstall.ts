/**
 * Implements `skein daemon --uninstall`, which does what `apt remove` does for the Debian package,
 * or with `--purge` what `apt purge` does. The executable is deleted last, so that an interrupted
 * run can be repeated.
 */
import { open, rm } from 'node:fs/promises'
import { readTextFile } from '../../base/json-file.ts'
import { withRequiredPrograms } from '../../host/carried/provide.ts'
import { runCommand } from '../../host/run-command.ts'
import { exists, trialFiles } from '../trials/trial-files.ts'
import { backUpHandWrittenUnit, changeModule, type Report } from './install.ts'
import { WATCHDOG_DROP_IN_PATH } from './hardware-watchdog.ts'
import { LOCAL_PATHS, SETTINGS_PATH } from './paths.ts'
import { assertNoOptionsInUnit, isDebianPackageInstalled } from './prerequisites.ts'
import { preconditionError } from '../../base/errors.ts'
import { chooseProgram } from './program.ts'
import { REMOVE_MODULE } from './selinux-module.ts'
import { systemctl } from './service.ts'
import { GROUPS, UNIT_NAME, executableOf } from './unit.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

interface UninstallRequest {
  readonly dataDirectory: string
  /** Removes the node's tasks and data. If undefined, they are kept. */
  readonly purge: (() => Promise<void>) | undefined
}

/** @throws FAILED_PRECONDITION, RUNTIME_FAILED */
export async function uninstall(request: UninstallRequest, report: Report): Promise<void> {
  const { dataDirectory, purge } = request
  if (await isDebianPackageInstalled()) {
    const command = `apt ${purge === undefined ? 'remove' : 'purge'} skein`
    throw preconditionError(`Skein was installed as a Debian package; run "${command}" instead`)
  }
  const unit = await readTextFile(LOCAL_PATHS.unit)
  assertNoOptionsInUnit(unit ?? '')
  const executable = executableOf(unit ?? '') ?? (await chooseProgram()).executable

  await remove(WATCHDOG_DROP_IN_PATH, report)
  if (unit === undefined) report(`${UNIT_NAME} is not installed`)
  else await removeUnit(report)
  await remove(LOCAL_PATHS.launcher, report)
  await removeTree(trialFiles(executable).directory)
  if (purge === undefined) {
    report(
      `Containers keep running and ${dataDirectory} is kept; ` +
        'run "skein daemon --uninstall --purge" to remove them',
    )
    return
  }

  // Stop the tasks first so that each gets its grace period; the purge would kill them.
  await systemctl('stop', 'skein.slice')
  await purge()
  // The purge probes how tasks can run on this machine, so stop the slice again.
  await systemctl('stop', 'skein.slice')
  report(`Removed the containers and ${dataDirectory}`)
  await withRequiredPrograms(dataDirectory, () => removeGroups(report))
  await changeModule(REMOVE_MODULE, report)
  await remove(SETTINGS_PATH, report)
  if (await isSingleExecutable(executable)) await remove(executable, report)
  else if (await exists(executable)) report(`Kept ${executable}, which belongs to npm or git`)
}

async function removeUnit(report: Report): Promise<void> {
  await systemctl('disable', '--now', UNIT_NAME)
  await backUpHandWrittenUnit(report)
  await remove(LOCAL_PATHS.unit, report)
  await systemctl('daemon-reload')
}

async function removeGroups(report: Report): Promise<void> {
  for (const group of GROUPS) {
    if ((await runCommand(['getent', 'group', group])).code !== 0) continue
    const { code, stderr } = await runCommand(['groupdel', group])
    report(code === 0 ? `Removed the group ${group}` : `Kept the group ${group}: ${stderr.trim()}`)
  }
}

async function remove(path: string, report: Report): Promise<void> {
  if (!(await exists(path))) return
  await rm(path)
  report(`Removed ${path}`)
}

async function isSingleExecutable(path: string): Promise<boolean> {
  if (!(await exists(path))) return false
  await using file = await open(path)
  const { buffer } = await file.read(Buffer.alloc(4), 0, 4, 0)
  return buffer.toString('latin1') === '\u007FELF'
}
