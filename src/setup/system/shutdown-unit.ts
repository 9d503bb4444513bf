/**
 * The systemd unit that stops the node's tasks at shutdown. It runs nothing until it is stopped,
 * and then runs `skein daemon --stop-tasks`. systemd stops units in reverse start order:
 *
 * ```
 *   skein.service ─► skein-tasks.service ─► the scopes of the tasks and the keeper
 *                                        └► containerd, network mounts, the network
 * ```
 *
 * The daemon writes the unit to /run whenever it starts, because an upgrade over the mesh replaces
 * only the executable. The scopes get their order from a drop-in, so that it also applies to those
 * that an earlier release created. If the command fails, systemd still stops each scope.
 */
import { existsSync, readdirSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { isSea } from 'node:sea'
import { readTextFile } from '../../base/json-file.ts'
import type { Logger } from '../../base/log.ts'
import { SHUTDOWN_UNIT, TASK_SLICE } from '../../host/unit-names.ts'
import { systemctl } from '../install/service.ts'
import { UNIT_NAME, quote, quoteArgument } from '../install/unit.ts'

const UNITS = '/run/systemd/system'
const UNIT_PATH = join(UNITS, SHUTDOWN_UNIT)
const SLICE_CGROUP = join('/sys/fs/cgroup', TASK_SLICE)

/** A drop-in for this name applies to every `skein-*.scope`; see systemd.unit(5). */
const TASK_SCOPES = 'skein-.scope'
const DROP_IN_NAME = 'skein-tasks.conf'

/** `Wants=` starts the unit again with the next task after an operator has stopped the slice. */
const DROP_IN = `[Unit]
Wants=${SHUTDOWN_UNIT}
Before=${SHUTDOWN_UNIT}
After=network.target
`

interface UnitOptions {
  readonly executable: string
  readonly dataDirectory: string
  readonly searchPath?: string | undefined
}

/**
 * The command limits its own time, which depends on the tasks' grace periods. The unit cannot be
 * stopped or restarted by name, because an operator would not expect that to stop every container.
 */
function shutdownUnit({ executable, dataDirectory, searchPath }: UnitOptions): string {
  const path = searchPath === undefined ? '' : `Environment=${quote(`PATH=${searchPath}`)}\n`
  return `[Unit]
Description=Skein tasks
Documentation=man:skein(1)
Before=${UNIT_NAME}
After=network.target network-online.target remote-fs.target containerd.service ${TASK_SLICE}
PartOf=${TASK_SLICE}
RequiresMountsFor=${quote(dataDirectory)} ${quote(executable)}
IgnoreOnIsolate=yes
RefuseManualStop=yes

[Service]
Type=oneshot
RemainAfterExit=yes
${path}ExecStop=-${quoteArgument(executable)} daemon --stop-tasks ${dataOption(dataDirectory)}
TimeoutStopSec=infinity
OOMScoreAdjust=-500
`
}

/** Starts the unit for a daemon that runs as `skein.service`. A failure is only logged. */
export async function startShutdownUnit(log: Logger, dataDirectory: string): Promise<void> {
  if (!existsSync(UNITS)) return
  try {
    await writeUnit(
      shutdownUnit({ ...(await thisProgram()), dataDirectory: resolve(dataDirectory) }),
    )
    // The order matters only for stopping. A disconnected machine must not wait for its network.
    await systemctl('start', '--job-mode=ignore-dependencies', SHUTDOWN_UNIT)
  } catch (error) {
    log.error(
      { err: error },
      'tasks will not get their own stop signal when the machine shuts down',
    )
  }
}

/** Removes the unit, without running its command, if it belongs to this data directory. */
export async function removeShutdownUnit(dataDirectory: string): Promise<void> {
  const unit = await readTextFile(UNIT_PATH)
  if (unit?.includes(` ${dataOption(resolve(dataDirectory))}\n`) !== true) return
  for (const name of readdirSync(UNITS).filter((entry) => entry.endsWith('.scope.d'))) {
    await rm(join(UNITS, name, DROP_IN_NAME), { force: true })
  }
  await rm(UNIT_PATH)
  await systemctl('daemon-reload')
  const state = await systemctl('show', '--value', '--property=ActiveState', SHUTDOWN_UNIT)
  if (state.trim() === 'active') await systemctl('stop', SHUTDOWN_UNIT)
}

async function writeUnit(text: string): Promise<void> {
  const previous = await readTextFile(UNIT_PATH)
  if (previous === text) return
  const scopes = existsSync(SLICE_CGROUP) ? readdirSync(SLICE_CGROUP) : undefined
  // The keeper of an earlier release has a scope with a generated name, and no order of its own.
  const keepers = scopes?.filter((name) => /^run-.*\.scope$/.test(name)) ?? []
  for (const scope of [TASK_SCOPES, ...keepers]) {
    await mkdir(join(UNITS, `${scope}.d`), { recursive: true })
    await writeFile(join(UNITS, `${scope}.d`, DROP_IN_NAME), DROP_IN)
  }
  await writeFile(UNIT_PATH, text)
  // After a boot, none of these units is loaded yet, and a reload would only delay the tasks.
  if (previous !== undefined || scopes !== undefined) await systemctl('daemon-reload')
}

async function thisProgram(): Promise<Omit<UnitOptions, 'dataDirectory'>> {
  if (isSea()) return { executable: process.execPath }
  return (await import('../install/program.ts')).chooseProgram()
}

function dataOption(dataDirectory: string): string {
  return `--data-dir ${quoteArgument(dataDirectory)}`
}
