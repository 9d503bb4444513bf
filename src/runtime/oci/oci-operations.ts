/** {@link TaskWork} with containers of crun or runc. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import type {
  ContainerUsage,
  ExtraProgram,
  ExtraProgramRequest,
  ProgramSession,
  TerminalSize,
} from '../operations/process-session.ts'
import { OpenReaders } from '../output/open-readers.ts'
import { isAlive } from '../../host/process-identity.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { openAttachSocket } from '../operations/attach-socket.ts'
import { AwaitedStarts } from '../operations/awaited-starts.ts'
import { followLog } from '../operations/followed-log.ts'
import { isFrozen, setFrozen } from '../operations/freezer.ts'
import { containerProcesses } from '../operations/processes.ts'
import { runningProcess, signalTask } from '../operations/running-process.ts'
import type { TaskWork } from '../operations/task-operations.ts'
import { resizeTerminalOf } from '../operations/terminal.ts'
import { usageOf } from '../operations/usage.ts'
import { processOf, runInContainer } from './oci-exec.ts'
import type { ExtraProgramParts } from './oci-exec.ts'

/** See the module. */
export class ContainerWork implements TaskWork {
  readonly logReaders = new OpenReaders()
  readonly #parts: ExtraProgramParts
  readonly #starts = new AwaitedStarts()

  constructor(parts: ExtraProgramParts) {
    this.#parts = parts
  }

  async run(directory: string, request: ExtraProgramRequest): Promise<ExtraProgram> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    if (await isFrozen(pid, files.id)) throw paused(files.id)
    return runInContainer(this.#parts, { files, pid }, request)
  }

  async attach(directory: string): Promise<ProgramSession> {
    const files = new TaskFiles(directory)
    await runningProcess(files)
    return this.#attach(files)
  }

  attachAtStart(directory: string, signal: AbortSignal): Promise<ProgramSession> {
    return this.#starts.next(directory, signal)
  }

  /** To be called when the container is there and its program is about to run. */
  async onStart(directory: string): Promise<void> {
    await this.#starts.begin(directory, () => this.#attach(new TaskFiles(directory)))
  }

  async resize(directory: string, size: TerminalSize): Promise<void> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    if ((await processOf(files))['terminal'] === true) resizeTerminalOf(pid, size)
  }

  signal(directory: string, signalNumber: number): Promise<void> {
    return signalTask(new TaskFiles(directory), signalNumber)
  }

  async freeze(directory: string, isWanted: boolean): Promise<void> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    await setFrozen(this.#parts.clock, { pid, id: files.id }, isWanted)
  }

  async isFrozen(directory: string): Promise<boolean> {
    const files = new TaskFiles(directory)
    const mark = await files.readProcess()
    return mark !== undefined && (await isFrozen(mark.pid, files.id))
  }

  async processes(directory: string): Promise<readonly number[]> {
    const files = new TaskFiles(directory)
    return containerProcesses((await runningProcess(files)).pid, files.id)
  }

  async usage(directory: string): Promise<ContainerUsage> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    return usageOf(pid, files.id, await containerProcesses(pid, files.id))
  }

  async root(directory: string, { withMounts }: { readonly withMounts: boolean }): Promise<string> {
    const own = join(directory, 'rootfs')
    const files = new TaskFiles(directory)
    if (withMounts && (await files.readExit()) === undefined && files.wasStarted()) {
      return `/proc/${(await runningProcess(files)).pid}/root`
    }
    if (existsSync(own)) return own
    const reason = 'it has ended, and its files went with it'
    throw new SwarmError('FAILED_PRECONDITION', `container ${files.id}: ${reason}`)
  }

  async #attach(files: TaskFiles): Promise<ProgramSession> {
    const path = join(files.directory, 'attach')
    if (!existsSync(path)) {
      return followLog({ clock: this.#parts.clock, readers: this.logReaders }, files)
    }
    const hasTerminal = (await processOf(files))['terminal'] === true
    const mark = await files.readProcess()
    const hasExited = (): boolean => mark === undefined || !isAlive(mark)
    return openAttachSocket(this.#parts.clock, path, { hasTerminal, hasExited })
  }
}

function paused(id: string): SwarmError {
  const message = `Container ${id} is paused, unpause the container before exec`
  return new SwarmError('FAILED_PRECONDITION', message)
}
