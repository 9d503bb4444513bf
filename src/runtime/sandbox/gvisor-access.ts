/** Reaches the processes and files in a gVisor sandbox through runsc. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import type { Logger } from '../../base/log.ts'
import { isAlive, signalProcess } from '../../host/process-identity.ts'
import { runCommand, runTool, toolEnvironment } from '../../host/run-command.ts'
import { CHECK_MARKER, SWEEP_ROUNDS_MAX } from '../oci/check-container.ts'
import type { ContainerAccess } from '../oci/container-access.ts'
import { containerState, runtimeCommand, type OciRuntime } from '../oci/runtime.ts'
import { ProcessFinder } from '../operations/processes.ts'
import { notRunningError } from '../operations/running-process.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { isRealTime } from './gvisor-spec.ts'
import { SIGKILL } from '../shared/stop-process.ts'
import { resizeThroughConmon, signalSandbox } from './opaque-sandbox.ts'

const DUMP_TIMEOUT_MS = 10_000

/** Exists while a sandbox may be paused, so that runsc need not be asked before each check. */
const PAUSE_FILE = 'paused'

export function gvisorAccess(runtime: OciRuntime, log: Logger): ContainerAccess {
  const isFrozen = async ({ directory, id }: TaskFiles): Promise<boolean> =>
    existsSync(join(directory, PAUSE_FILE)) &&
    (await containerState(runtime, id))?.status === 'paused'
  return {
    signal({ id }, init, signal) {
      // This works even if the sandbox is paused or hangs.
      if (signal === SIGKILL) return signalProcess(init, signal)
      if (!isRealTime(signal)) return signalSandbox(runtime, { id, init }, signal)
      throw invalidArgument(`signal ${signal}: gVisor cannot deliver real-time signals`)
    },
    isFrozen,
    async setFrozen(files, _pid, frozen) {
      if ((await isFrozen(files)) === frozen) return
      const marker = join(files.directory, PAUSE_FILE)
      if (frozen) await writeFile(marker, '')
      await runTool(runtimeCommand(runtime, frozen ? 'pause' : 'resume', files.id))
      if (!frozen) await rm(marker, { force: true })
    },
    howToThaw: ({ id }) => Promise.resolve(['run', ...runtimeCommand(runtime, 'resume', id)]),
    resize: resizeThroughConmon,
    root: goferRoot,
    async killChecks(files) {
      try {
        await killChecks(runtime, files)
      } catch (error) {
        const init = await files.readProcess()
        if (init === undefined || !isAlive(init)) return
        log.warn({ task: files.id, err: error }, 'cannot clean up after a health check')
      }
    },
  }
}

/** The gofer is the process that serves files to the sandbox. Its root has all the bind mounts. */
async function goferRoot({ id }: TaskFiles, sandboxPid: number): Promise<string> {
  for (const pid of await new ProcessFinder().inContainer(sandboxPid, id)) {
    const commandLine = await readTextFile(`/proc/${pid}/cmdline`)
    if (commandLine?.startsWith('runsc-gofer\0') === true) return `/proc/${pid}/root`
  }
  throw notRunningError(id)
}

async function killChecks(runtime: OciRuntime, { id }: TaskFiles): Promise<void> {
  for (let round = 0; round < SWEEP_ROUNDS_MAX; round += 1) {
    const pids = await findCheckProcesses(runtime, id)
    if (pids.length === 0) return
    for (const pid of pids) {
      // This fails if the process has exited. Any other failure shows in the next round.
      await runCommand(runtimeCommand(runtime, 'kill', `--pid=${pid}`, id, 'KILL'))
    }
  }
}

interface ProcessDump {
  readonly env?: readonly string[]
  readonly status?: { readonly pid?: number }
}

/**
 * Returns the sandbox's PIDs of health checks. runsc prints a line of JSON for each process. The
 * output is streamed, because it includes every memory mapping.
 */
async function findCheckProcesses(runtime: OciRuntime, id: string): Promise<number[]> {
  const [file = '', ...args] = runtimeCommand(runtime, 'trace', 'procfs', id)
  const child = spawn(file, args, {
    stdio: ['ignore', 'pipe', 'ignore'],
    env: toolEnvironment(),
    timeout: DUMP_TIMEOUT_MS,
    killSignal: 'SIGKILL',
  })
  const marked: string[] = []
  createInterface(child.stdout).on('line', (line) => {
    if (line.includes(CHECK_MARKER)) marked.push(line)
  })
  await once(child, 'close')
  if (child.exitCode !== 0) throw new SwarmError('RUNTIME_FAILED', '"runsc trace procfs" failed')
  return marked
    .map((line) => JSON.parse(line) as ProcessDump)
    .flatMap(({ env, status }) => (env?.includes(CHECK_MARKER) === true ? (status?.pid ?? []) : []))
}
