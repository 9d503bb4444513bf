/**
 * Runs container health checks through the OCI runtime's `exec`, using the container's own
 * `process` section (user, capabilities, environment, directory, limits) with the check's
 * arguments.
 *
 * Runtimes run a check in a new session and do not report the session's ID. Every check therefore
 * carries a marker in its environment, and all marked processes in the container are killed when
 * the check ends. The runtime writes a PID file on tmpfs when a check starts. If that file is still
 * there before the next check, the previous one outlived its daemon and is killed first.
 */
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import type { HealthCheck } from '../health/health-check.ts'
import { runCheck } from '../health/run-check.ts'
import { readTextFile } from '../../base/json-file.ts'
import { writeSensitiveFile } from '../shared/memory-files.ts'
import type { CheckResult } from '../executor.ts'
import { isAlive, identifyProcess, signalProcess } from '../../host/process-identity.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { ProcessFinder } from '../operations/processes.ts'
import { runtimeJson } from './host-limits.ts'
import { runtimeCommand, type OciRuntime } from './runtime.ts'
import type { OciSpec } from './spec.ts'

/** The file in the bundle that holds the check's `process` section. */
export const PROCESS_FILE = 'check.json'

/** The environment variable that marks all processes of a check. */
export const CHECK_MARKER = 'SKEIN_HEALTH_CHECK=1'

/** Maximum number of scans for a finished check's processes, which may fork during a scan. */
export const SWEEP_ROUNDS_MAX = 10

/** Writes the `process` section that {@link checkContainer} runs. */
export async function writeCheckProcess(
  directory: string,
  spec: OciSpec,
  check: HealthCheck,
): Promise<void> {
  const { env } = spec.process
  const process = {
    ...spec.process,
    terminal: false,
    args: check.argv,
    env: [...env, CHECK_MARKER],
  }
  await writeSensitiveFile(directory, PROCESS_FILE, runtimeJson(process))
}

interface CheckComponents {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly access: { killChecks(files: TaskFiles): Promise<void> }
}

/** Runs a running container's health check. */
export async function checkContainer(
  { clock, runtime, access }: CheckComponents,
  directory: string,
  options: { readonly timeoutMs: number; readonly signal: AbortSignal },
): Promise<CheckResult> {
  const files = new TaskFiles(directory)
  const pidFile = checkPidFile(runtime, files.id)
  await mkdir(dirname(pidFile), { recursive: true, mode: 0o700 })
  const sweep = (): Promise<void> => access.killChecks(files)
  if (existsSync(pidFile)) await sweep()
  const args = ['--process', join(directory, PROCESS_FILE), '--pid-file', pidFile, files.id]
  const argv = runtimeCommand(runtime, 'exec', ...args)
  const result = await runCheck(clock, { argv, env: toolEnvironment(), sweep, ...options })
  await rm(pidFile, { force: true })
  return result
}

/** Removes the PID file of a check that outlived its daemon. The container must already be gone. */
export async function removeCheckFile(
  runtime: Pick<OciRuntime, 'stateRoot'>,
  id: string,
): Promise<void> {
  await rm(checkPidFile(runtime, id), { force: true })
}

function checkPidFile(runtime: Pick<OciRuntime, 'stateRoot'>, id: string): string {
  return join(`${runtime.stateRoot}-checks`, id)
}

/** Kills all health check processes in the container. */
export async function killCheckProcesses(files: TaskFiles): Promise<void> {
  const init = await files.readProcess()
  if (init === undefined || !isAlive(init)) return
  for (let round = 0; round < SWEEP_ROUNDS_MAX; round += 1) {
    let found = 0
    for (const pid of await new ProcessFinder().inContainer(init.pid, files.id)) {
      if (await killIfMarked(pid)) found += 1
    }
    if (found === 0) return
  }
}

async function killIfMarked(pid: number): Promise<boolean> {
  const SIGKILL = 9
  const identity = identifyProcess(pid)
  const environment = await readTextFile(`/proc/${pid}/environ`)
  const isMarked = environment?.split('\0').includes(CHECK_MARKER) === true
  return isMarked && identity !== undefined && signalProcess(identity, SIGKILL)
}
