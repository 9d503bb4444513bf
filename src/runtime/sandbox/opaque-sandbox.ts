/**
 * A sandbox that Skein knows nothing about. Only the operations of the OCI specification are used:
 * create, start, state, kill and delete.
 */
import { existsSync } from 'node:fs'
import { SwarmError } from '../../base/errors.ts'
import { isAlive, signalProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import { runCommand } from '../../host/run-command.ts'
import type { Sandbox } from '../oci/container-access.ts'
import { containerState, runtimeCommand, type OciRuntime } from '../oci/runtime.ts'
import type { TerminalSize } from '../operations/process-session.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { assertSupported, hostKernelRequests } from './unsupported.ts'
import { SIGKILL } from '../shared/stop-process.ts'

export function opaqueSandbox(runtime: OciRuntime): Sandbox {
  return {
    access: {
      signal: ({ id }, init, signal) => signalSandbox(runtime, { id, init }, signal),
      isFrozen: () => Promise.resolve(false),
      resize: resizeThroughConmon,
    },
    supportsLeases: false,
    unenforcedLimits: ['pids'],
    capabilities: ({ attach }) => ({ attach }),
    adapt(spec, plan) {
      assertSupported(hostKernelRequests(plan))
      return Promise.resolve(spec)
    },
  }
}

/** conmon holds the other side of the terminal. Source: conmon `src/ctrl.c`. */
export function resizeThroughConmon(files: TaskFiles, _pid: number, size: TerminalSize): void {
  files.sendToConmon(`1 ${size.rows} ${size.columns}\n`)
}

/**
 * Signals the main process through the runtime. Returns false if it has exited.
 * @throws RUNTIME_FAILED, except for SIGKILL, which then goes to the sandbox's process on the host
 */
export async function signalSandbox(
  runtime: OciRuntime,
  { id, init }: { readonly id: string; readonly init: ProcessIdentity },
  signal: number,
): Promise<boolean> {
  if (!isAlive(init)) return false
  // A task must be stoppable even after its runtime has been uninstalled.
  if (!existsSync(runtime.path)) return signalProcess(init, signal)
  const { code, stderr } = await runCommand(runtimeCommand(runtime, 'kill', id, String(signal)))
  if (code === 0) return true
  if (signal === SIGKILL) return signalProcess(init, signal)
  if (!isAlive(init) || (await containerState(runtime, id))?.status === 'stopped') return false
  throw new SwarmError('RUNTIME_FAILED', `container ${id}: ${stderr.trim() || 'cannot signal it'}`)
}
