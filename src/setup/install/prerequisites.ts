/** The checks that `--install` and `--uninstall` make before they change anything. */
import { existsSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { preconditionError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { findTool } from '../../host/find-tool.ts'
import { hasFile, installAdviceFor } from '../../host/requirements/installed.ts'
import { missingPrograms, type HostProgram } from '../../host/requirements/programs.ts'
import { runCommand } from '../../host/run-command.ts'
import { lockHolder } from '../data-directory/data-lock.ts'
import { DATA_DIRECTORY_DEFAULT, type DaemonOptions } from '../daemon-options.ts'
import { unpackObstacle } from '../unpack-obstacle.ts'
import { LOCAL_PATHS, SETTINGS_PATH } from './paths.ts'
import { UNIT_NAME, findOptionsLine } from './unit.ts'

export function assertRootWithSystemd(flag: string): void {
  if (process.getuid?.() !== 0)
    throw preconditionError(`${flag} requires root; run it again with sudo`)
  // See sd_booted(3).
  if (existsSync('/run/systemd/system')) return
  throw preconditionError(
    `${flag} requires systemd, which is not running on this machine; to use another supervisor, ` +
      'see "skein daemon --print-launcher"',
  )
}

export async function assertPrograms(options: DaemonOptions): Promise<void> {
  const { isolation = 'container', dataDirectory } = options
  const needs: HostProgram['need'][] =
    isolation === 'container' ? ['containers', 'required'] : ['required']
  const obstacle = await unpackObstacle(dataDirectory, needs)
  if (obstacle !== undefined) throw preconditionError(`${obstacle.problem}; ${obstacle.advice}`)
  const missing = missingPrograms(hasFile, ...needs)
  if (missing.length === 0) return
  const names = missing.map(({ name }) => name).join(', ')
  throw preconditionError(
    `required programs are missing: ${names}; ${installAdviceFor(...missing)}`,
  )
}

export async function isDebianPackageInstalled(): Promise<boolean> {
  if (findTool('dpkg-query') === undefined) return false
  const query = ['dpkg-query', '--show', '--showformat=${db:Status-Status}', 'skein']
  const { code, stdout } = await runCommand(query)
  return code === 0 && !['not-installed', 'config-files'].includes(stdout)
}

export async function assertNoDaemonByHand(dataDirectory: string): Promise<void> {
  const holder = await lockHolder(dataDirectory)
  if (holder === undefined) return
  const cgroups = await readTextFile(`/proc/${holder.pid}/cgroup`)
  if (cgroups === undefined || cgroups.includes(`/${UNIT_NAME}\n`)) return
  throw preconditionError(
    `a daemon that ${UNIT_NAME} did not start is using ${dataDirectory}; stop it with ` +
      `"kill ${holder.pid}", which leaves its containers running, and try again`,
  )
}

/** A daemon has used a directory that has one of these entries. */
const DAEMON_ENTRIES = new Set(['daemon.lock', 'swarm', 'tasks', 'volumes.key'])

/** Entries that an administrator may have prepared, as mount points for example. */
const PREPARED_ENTRIES = new Set(['lost+found', 'images', 'volumes'])

/** A purge deletes the whole data directory, so it must not be shared with other files. */
export function assertOwnDirectory(dataDirectory: string): void {
  const isDirectory = statSync(dataDirectory, { throwIfNoEntry: false })?.isDirectory() === true
  if (dataDirectory === DATA_DIRECTORY_DEFAULT || !isDirectory) return
  const names = readdirSync(dataDirectory)
  const other = names.find((name) => !PREPARED_ENTRIES.has(name))
  if (other === undefined || names.some((name) => DAEMON_ENTRIES.has(name))) return
  throw preconditionError(
    `${dataDirectory} contains other files, such as ${other}, which a purge would delete; ` +
      `choose a new directory, such as ${join(dataDirectory, 'skein')}`,
  )
}

/** Without its options, the daemon could start as an empty node in another data directory. */
export function assertNoOptionsInUnit(unit: string): void {
  const line = findOptionsLine(unit)
  if (line === undefined) return
  throw preconditionError(
    `${LOCAL_PATHS.unit} has settings of its own (${line}); move them to ${SETTINGS_PATH} as ` +
      'variables, such as SKEIN_DATA_DIR for --data-dir, and try again',
  )
}
