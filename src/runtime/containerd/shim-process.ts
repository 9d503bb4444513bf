/** A further process in a task, which the task's shim starts and connects to FIFOs. */
import { closeSync, constants, globSync, openSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { SwarmError, errorText, hasErrno } from '../../base/errors.ts'
import { toDockerWording } from '../../formats/start-failure.ts'
import type { TerminalSize } from '../operations/process-session.ts'
import { memoryDirectoryOf } from '../shared/memory-files.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { UNREACHABLE, hasCode, tolerating } from './call-status.ts'
import type { ContainerdClient, ProcessName } from './client.ts'
import { createFifos, openReader, openWriter, type StreamOptions } from './fifos.ts'
import { ociDocument } from './messages.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** The errors of a call about a process that has ended, perhaps together with its task. */
const GONE = ['NOT_FOUND', 'FAILED_PRECONDITION', ...UNREACHABLE] as const

/** The errors of a start that this or an earlier attempt may have left half done. */
export const INTERRUPTED = ['ALREADY_EXISTS', ...UNREACHABLE] as const

export class ShimProcess {
  stdin: Socket | undefined
  stdout: Socket | undefined
  stderr: Socket | undefined
  readonly #client: ContainerdClient
  readonly #name: Required<ProcessName>

  constructor(client: ContainerdClient, { id, directory }: TaskFiles, execId: string) {
    this.#client = client
    this.#name = { id, directory, execId }
  }

  /**
   * Starts the process and returns its PID. Without `streams`, it is connected to /dev/null.
   * @param section the OCI `process` section, as JSON
   * @throws ALREADY_EXISTS if the ID is taken, RUNTIME_FAILED, UNAVAILABLE
   */
  async start(section: string, streams: StreamOptions | undefined): Promise<number> {
    const request = { spec: ociDocument('Process', section), terminal: streams?.hasTerminal }
    try {
      const paths = streams && (await this.#openStreams(streams))
      await this.#client.callTask('Exec', this.#name, { ...request, ...paths })
      return await this.#client.start(this.#name)
    } catch (error) {
      this.closeStreams()
      if (hasCode(error, INTERRUPTED)) throw error
      await this.delete()
      throw new SwarmError('RUNTIME_FAILED', toDockerWording(errorText(error)))
    }
  }

  /** Returns the exit code, or undefined if the shim is gone. @throws the signal's reason */
  wait(signal: AbortSignal): Promise<number | undefined> {
    return this.#client.wait(this.#name, signal)
  }

  async isRunning(): Promise<boolean> {
    return (await this.#client.state(this.#name))?.status === 'running'
  }

  async kill(signal: number): Promise<void> {
    await tolerating(GONE, this.#client.callTask('Kill', this.#name, { signal }))
  }

  async resize({ rows: height, columns: width }: TerminalSize): Promise<void> {
    await tolerating(GONE, this.#client.callTask('ResizePty', this.#name, { width, height }))
  }

  /** The shim holds the FIFO open for writing too, so closing our end is not enough. */
  async closeInput(): Promise<void> {
    await tolerating(GONE, this.#client.callTask('CloseIO', this.#name, { stdin: true }))
  }

  closeStreams(): void {
    for (const stream of [this.stdin, this.stdout, this.stderr]) stream?.destroy()
  }

  /** Frees what the shim keeps for a process that has exited. */
  async delete(): Promise<void> {
    await tolerating(GONE, this.#client.callTask('DeleteProcess', this.#name))
    await removeTree(await this.#fifoDirectory())
  }

  async #openStreams(options: StreamOptions): Promise<object> {
    const directory = await this.#fifoDirectory()
    await removeTree(directory)
    await mkdir(directory, { mode: 0o700 })
    const paths = await createFifos(directory, options)
    this.stdout = openReader(paths.stdout)
    if (paths.stderr !== undefined) this.stderr = openReader(paths.stderr)
    if (paths.stdin !== undefined) this.stdin = openWriter(paths.stdin)
    return paths
  }

  async #fifoDirectory(): Promise<string> {
    const { directory, execId } = this.#name
    return join(await fifoRoot(directory), `exec-${execId}`)
  }
}

/**
 * Opens the output FIFOs of a task's exec processes without reading them. If a daemon was killed
 * while it started one, the shim waits 30 seconds for a reader and handles nothing else until then.
 */
export async function holdExecFifos(directory: string): Promise<Disposable> {
  const cwd = await fifoRoot(directory)
  using held = new DisposableStack()
  for (const path of globSync('exec-*/std{out,err}.fifo', { cwd })) {
    try {
      held.adopt(openSync(join(cwd, path), constants.O_RDONLY | constants.O_NONBLOCK), closeSync)
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw error
    }
  }
  return held.move()
}

/** The FIFOs are kept in memory, so that a health check does not write to the disk. */
async function fifoRoot(directory: string): Promise<string> {
  return (await memoryDirectoryOf(directory)) ?? directory
}
