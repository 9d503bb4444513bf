/** Runs a task's health check through its shim, with the rules of `health/run-check.ts`. */
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { deadline } from '../../base/deadline.ts'
import { errorText } from '../../base/errors.ts'
import type { CheckOptions } from '../capabilities.ts'
import type { CheckResult } from '../executor.ts'
import { CheckOutput, superviseCheck } from '../health/run-check.ts'
import { PROCESS_FILE } from '../oci/check-container.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { tolerating } from './call-status.ts'
import type { ContainerdClient } from './client.ts'
import type { SessionComponents } from './exec-session.ts'
import { INTERRUPTED, ShimProcess } from './shim-process.ts'
import { SIGKILL } from '../shared/stop-process.ts'
import { shimBundleOf } from './shim-launcher.ts'

/** Every check has the same ID, which reveals one that outlived its daemon. */
const EXEC_ID = 'health-check'
const STREAMS = { hasInput: false, hasTerminal: false }
const KILL_TIMEOUT_MS = 2_000

export interface CheckComponents extends SessionComponents {
  readonly client: ContainerdClient
  /** Kills the processes that checks have left in the background. */
  readonly sweep: (files: TaskFiles) => Promise<void>
}

/** Never throws: a check that cannot be run counts as failed. */
export async function checkThroughShim(
  components: CheckComponents,
  files: TaskFiles,
  options: CheckOptions,
): Promise<CheckResult> {
  const { clock, client, signal } = components
  const shim = new ShimProcess(client, files, EXEC_ID)
  const sweep = (): Promise<void> => components.sweep(files)
  const output = new CheckOutput()
  const start = async (): Promise<void> => {
    const section = await readFile(join(files.directory, PROCESS_FILE), 'utf8')
    await removeStalePidFile(files)
    // The death of either daemon must not count against the task, so clean up and try again.
    if ((await tolerating(INTERRUPTED, shim.start(section, STREAMS))) === undefined) {
      if (await shim.isRunning()) {
        await shim.kill(SIGKILL)
        using limit = deadline(clock, KILL_TIMEOUT_MS, 'the previous health check')
        await shim.wait(limit.signal)
      }
      await sweep()
      await shim.delete()
      await removeStalePidFile(files)
      await shim.start(section, STREAMS)
    }
    output.collect([shim.stdout, shim.stderr].filter((stream) => stream !== undefined))
  }
  const started = start()
  const exited = started
    .then(() => shim.wait(signal))
    .then(
      (exitCode) => ({ exitCode }),
      (error: unknown) => ({ exitCode: undefined, startError: errorText(error) }),
    )
  const stop = async (): Promise<void> => {
    await started
    await shim.kill(SIGKILL)
    await sweep()
  }
  // A check that is still starting is killed once it has started. If it cannot be killed, the
  // result says that it has not exited.
  const kill = (hasExited: boolean): void => {
    if (!hasExited) stop().catch(components.onError)
  }
  const result = await superviseCheck(clock, { exited, output, kill }, { ...options, sweep })
  if (result.hasExited()) await shim.delete().catch(components.onError)
  return result
}

/** If runc is killed during a start, it leaves this file behind and refuses the next start. */
async function removeStalePidFile({ directory }: TaskFiles): Promise<void> {
  const bundle = await shimBundleOf(directory)
  if (bundle) await rm(join(bundle, `.${EXEC_ID}.pid`), { force: true })
}
