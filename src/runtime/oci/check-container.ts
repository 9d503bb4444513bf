/**
 * Health checks of containers: `exec` of the OCI runtime, with the container's own process section
 * (user, capabilities, environment, directory, limits) and the check's arguments.
 *
 * Runtimes run a check in a session of its own and do not report its id. So every check carries a
 * mark in its environment, and all processes in the container with that mark are killed when the
 * check has ended. The runtime writes a file on tmpfs when a check begins, so that a check that
 * outlived its daemon is killed before the next one.
 */
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import type { HealthCheck } from '../health/health-check.ts'
import { runCheck } from '../health/run-check.ts'
import { readTextFile } from '../../base/json-file.ts'
import { writeHidden } from '../shared/memory-files.ts'
import type { CheckResult } from '../executor.ts'
import { isAlive, identifyProcess, signalProcess } from '../../host/process-identity.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { containerProcesses } from '../operations/processes.ts'
import { runtimeJson } from './host-limits.ts'
import { runtimeCommand } from './runtime.ts'
import type { OciRuntime } from './runtime.ts'
import type { OciSpec } from './spec.ts'

/** The `process` section that a check is run with, in the bundle. */
const PROCESS_FILE = 'check.json'

/** The variable that all processes of a check inherit. */
const MARK = 'SKEIN_HEALTH_CHECK'

/** Rounds in which processes of an ended check are looked for: one may fork while we look. */
const SWEEP_ROUNDS_MAX = 10

/** Writes what {@link checkContainer} runs. */
export async function writeCheckProcess(
  directory: string,
  spec: OciSpec,
  check: HealthCheck,
): Promise<void> {
  const { env } = spec.process
  const process = { ...spec.process, terminal: false, args: check.argv, env: [...env, `${MARK}=1`] }
  await writeHidden(directory, PROCESS_FILE, runtimeJson(process))
}

/** Runs the check of a running container. */
export async function checkContainer(
  { clock, runtime }: { readonly clock: Clock; readonly runtime: OciRuntime },
  directory: string,
  options: { readonly timeoutMs: number; readonly signal: AbortSignal },
): Promise<CheckResult> {
  const files = new TaskFiles(directory)
  const begunFile = begunFileOf(runtime, files.id)
  await mkdir(dirname(begunFile), { recursive: true, mode: 0o700 })
  const sweep = (): Promise<void> => endChecks(files)
  if (existsSync(begunFile)) await sweep()
  const words = ['--process', join(directory, PROCESS_FILE), '--pid-file', begunFile, files.id]
  const argv = runtimeCommand(runtime, 'exec', ...words)
  const result = await runCheck(clock, { argv, env: toolEnvironment(), sweep, ...options })
  await rm(begunFile, { force: true })
  return result
}

/** Forgets a check that outlived its daemon; its container is gone. */
export async function forgetCheck(runtime: OciRuntime, id: string): Promise<void> {
  await rm(begunFileOf(runtime, id), { force: true })
}

function begunFileOf(runtime: OciRuntime, id: string): string {
  return join(`${runtime.stateRoot}-checks`, id)
}

/** Kills every process of a check in the container. */
async function endChecks(files: TaskFiles): Promise<void> {
  const first = await files.readProcess()
  if (first === undefined || !isAlive(first)) return
  for (let round = 0; round < SWEEP_ROUNDS_MAX; round += 1) {
    let found = 0
    for (const pid of await containerProcesses(first.pid, files.id)) {
      if (await killMarked(pid)) found += 1
    }
    if (found === 0) return
  }
}

async function killMarked(pid: number): Promise<boolean> {
  const SIGKILL = 9
  const mark = identifyProcess(pid)
  const environment = await readTextFile(`/proc/${pid}/environ`)
  const isMarked = environment?.split('\0').includes(`${MARK}=1`) === true
  return isMarked && mark !== undefined && signalProcess(mark, SIGKILL)
}
