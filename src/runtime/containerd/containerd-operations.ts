/**
 * The capabilities of a task in containerd. Whatever changes a task goes through the API. Reading
 * the cgroups and files of a container on the host's kernel works as for any OCI runtime.
 */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { signalProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import type { Capabilities } from '../capabilities.ts'
import type { RuntimeContext } from '../classes/runtime-class.ts'
import type { TaskLimits } from '../executor.ts'
import { writableLayer } from '../oci/bundle.ts'
import { hostAccess, type ContainerAccess } from '../oci/container-access.ts'
import { runtimeJson } from '../oci/host-limits.ts'
import { execSection } from '../oci/oci-exec.ts'
import { OciOperations, pausedError } from '../oci/oci-operations.ts'
import { cgroupResources } from '../oci/resources.ts'
import type {
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from '../operations/process-session.ts'
import { runningProcess } from '../operations/running-process.ts'
import { reloadCapability } from '../shared/reload-files.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { UNREACHABLE, hasCode, tolerating } from './call-status.ts'
import type { ContainerdClient } from './client.ts'
import { execSession, type SessionComponents } from './exec-session.ts'
import { ociDocument } from './messages.ts'
import type { OutputRelay } from './output-relay.ts'
import { checkThroughShim } from './shim-check.ts'
import { ShimProcess } from './shim-process.ts'
import { SIGKILL } from '../shared/stop-process.ts'

/** Exists if the task's stdin ends when its first client's does. */
const ENDS_INPUT_FILE = 'ends-input'

export interface OperationsComponents extends RuntimeContext {
  readonly client: ContainerdClient
  readonly relay: OutputRelay
  /** Aborts when the daemon stops. */
  readonly signal: AbortSignal
}

export class ContainerdOperations {
  readonly access: ContainerAccess
  readonly capabilities: Partial<Capabilities>
  readonly #components: OperationsComponents & SessionComponents
  readonly #isSandbox: boolean
  readonly #common: OciOperations

  constructor(components: OperationsComponents, { isSandbox }: { readonly isSandbox: boolean }) {
    const { clock, log, client, relay, bundles, builtin, signal } = components
    const onError = (err: unknown): void => {
      if (!signal.aborted) log.warn({ err }, 'a request to containerd failed')
    }
    this.#components = { ...components, onError }
    this.#isSandbox = isSandbox
    const access = isSandbox ? sandboxAccess(client) : containerAccess(client, hostAccess(clock))
    this.access = access
    const { host, cgroups } = bundles.components
    const { runtime } = relay
    const parts = { clock, runtime, host, cgroups, logs: builtin.logs, access }
    const common = new OciOperations({ ...parts, isRelayed: true })
    this.#common = common
    const checking = { ...this.#components, sweep: (files: TaskFiles) => access.killChecks(files) }
    const everywhere: Partial<Capabilities> = {
      exec: {
        exec: (directory, request) => this.#exec(new TaskFiles(directory), request),
        check: (directory, options) =>
          checkThroughShim(checking, new TaskFiles(directory), options),
      },
      attach: {
        attach: async (directory) => this.#forwardEnd(directory, await common.attach(directory)),
        attachAtStart: async (directory, abort) =>
          this.#forwardEnd(directory, await common.attachAtStart(directory, abort)),
        resize: (directory, size) => common.resize(directory, size),
      },
      pause: common,
    }
    this.capabilities = isSandbox
      ? everywhere
      : {
          ...everywhere,
          stats: common,
          copy: common,
          diff: { writableLayer },
          update: { updateLimits: (directory, limits) => this.#update(directory, limits) },
          security: bundles,
          ...reloadCapability(clock),
        }
  }

  /** Makes the stdin of a prepared task end when its first client's does. */
  async endInputWithClient(directory: string): Promise<void> {
    await writeFile(join(directory, ENDS_INPUT_FILE), '')
  }

  /** Must be called just before a task's process starts. */
  onStart(directory: string): Promise<void> {
    return this.#common.onStart(directory)
  }

  onRelease(directory: string): void {
    this.#common.meter.forget(directory)
  }

  async #exec(files: TaskFiles, request: ExecProcessRequest): Promise<ExecProcess> {
    const { client, random, bundles } = this.#components
    const init = await runningProcess(files)
    if (await this.access.isFrozen(files, init.pid)) throw pausedError(files.id)
    const root = await this.access.root(files, init.pid)
    const section = await execSection({ files, root, host: bundles.components.host }, request)
    const hasTerminal = request.terminal !== undefined
    const isConnected = hasTerminal || request.streams !== 'none'
    const streams = { hasTerminal, hasInput: hasTerminal || request.streams === 'all' }
    const shim = new ShimProcess(client, files, newIdentifier(random))
    const pid = await shim.start(runtimeJson(section), isConnected ? streams : undefined)
    return execSession(this.#components, {
      shim,
      hasTerminal,
      pid: this.#isSandbox ? undefined : pid,
    })
  }

  /** conmon closes the relay's stdin by itself, but the shim must be notified too. */
  #forwardEnd(directory: string, session: ProcessSession): ProcessSession {
    if (!existsSync(join(directory, ENDS_INPUT_FILE))) return session
    const { client, onError } = this.#components
    const close = (): void => {
      const call = client.callTask('CloseIO', new TaskFiles(directory), { stdin: true })
      tolerating(['NOT_FOUND', 'FAILED_PRECONDITION'], call).catch(onError)
    }
    session.input.once('finish', close)
    return {
      ...session,
      hangUp: () => {
        session.hangUp()
        if (!session.input.writableFinished) close()
      },
    }
  }

  async #update(directory: string, limits: TaskLimits): Promise<void> {
    const { client, bundles } = this.#components
    const { cgroups } = bundles.components
    const values = cgroupResources(limits, cgroups)
    const removesPids = (limits.resources?.Limits?.Pids ?? 0) < 0 && cgroups.limits.has('pids')
    if (removesPids) values.pids = { limit: -1 }
    const resources = ociDocument('LinuxResources', JSON.stringify(values))
    try {
      await client.callTask('Update', new TaskFiles(directory), { resources })
    } finally {
      this.#common.meter.forget(directory)
    }
  }
}

function containerAccess(client: ContainerdClient, host: ContainerAccess): ContainerAccess {
  return {
    ...host,
    resize: (files, _pid, size) => resizeThroughShim(client, files, size),
    async setFrozen(files, pid, isFrozen) {
      // The shim does not notice a thaw by the keeper, and can only resume a frozen container.
      if ((await client.state(files))?.status === 'paused') await host.setFrozen(files, pid, true)
      if ((await host.isFrozen(files, pid)) === isFrozen) return
      try {
        await client.callTask(isFrozen ? 'Pause' : 'Resume', files)
      } catch (error) {
        // A paused task must be stoppable even if its shim has died.
        if (isFrozen || !hasCode(error, UNREACHABLE)) throw error
        await host.setFrozen(files, pid, false)
      }
    },
  }
}

function sandboxAccess(client: ContainerdClient): ContainerAccess {
  const isFrozen = async (files: TaskFiles): Promise<boolean> =>
    (await client.state(files))?.status === 'paused'
  return {
    signal: (files, init, signal) => signalThroughShim(client, { files, init }, signal),
    resize: (files, _pid, size) => resizeThroughShim(client, files, size),
    isFrozen,
    async setFrozen(files, _pid, frozen) {
      if ((await isFrozen(files)) !== frozen)
        await client.callTask(frozen ? 'Pause' : 'Resume', files)
    },
    // Only the shim can resume a sandbox.
    howToThaw: () => Promise.resolve(undefined),
    // Only used to look up users, so the root without its mounts will do.
    root: ({ directory }) => Promise.resolve(join(directory, 'rootfs')),
    // The API can signal a check, but not its children.
    killChecks: () => Promise.resolve(),
  }
}

/** If the shim fails, SIGKILL goes to the sandbox's own process on the host. */
async function signalThroughShim(
  client: ContainerdClient,
  { files, init }: { readonly files: TaskFiles; readonly init: ProcessIdentity },
  signal: number,
): Promise<boolean> {
  try {
    await client.callTask('Kill', files, { signal })
    return true
  } catch (error) {
    if (signal === SIGKILL && error instanceof SwarmError) return signalProcess(init, signal)
    if (hasCode(error, ['NOT_FOUND'])) return false
    throw error
  }
}

async function resizeThroughShim(
  client: ContainerdClient,
  files: TaskFiles,
  size: TerminalSize,
): Promise<void> {
  await client.callTask('ResizePty', files, { width: size.columns, height: size.rows })
}
