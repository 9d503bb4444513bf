/**
 * Creates and deletes this node's containers and tasks in containerd. Each container is labelled
 * with the node's data directory, so several nodes can share one containerd.
 *
 * Deleting never waits for an unreachable containerd. The container is then a leftover: labelled,
 * but not registered with the launcher. Leftovers are deleted in the background, and once more
 * whenever the daemon starts.
 */
import { isAbsolute, join } from 'node:path'
import { backoffMs } from '../../base/backoff.ts'
import { delay } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import type { RuntimeContext } from '../classes/runtime-class.ts'
import { RUNC_SHIM } from '../classes/runtime-definition.ts'
import { runtimeJson } from '../oci/host-limits.ts'
import type { OciSpec } from '../oci/spec.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { UNREACHABLE, hasCode, tolerating } from './call-status.ts'
import type { ContainerdClient, ProcessName } from './client.ts'
import type { StreamPaths } from './fifos.ts'
import { encode, ociDocument } from './messages.ts'
import { ShimLauncher } from './shim-launcher.ts'
import { SIGKILL } from '../shared/stop-process.ts'

const OWNER_LABEL = 'skein.data-directory'
const SWEEP_BACKOFF = { minMs: 500, maxMs: 30_000 }
const KILL_TIMEOUT_MS = 10_000

type RecordsContext = Pick<RuntimeContext, 'clock' | 'log' | 'dataDirectory'>

export class ContainerRecords {
  readonly #context: RecordsContext
  readonly #client: ContainerdClient
  readonly #shim: string
  readonly #launcher: ShimLauncher
  /** Keeps the sweep away from a standalone container that is being created again. */
  readonly #queues = new SerialQueues()
  readonly #closed = new AbortController()
  #needsSweep = false
  #isSweeping = false

  constructor(context: RecordsContext, client: ContainerdClient, shim: string) {
    this.#context = context
    this.#client = client
    this.#shim = shim
    this.#launcher = new ShimLauncher(context.dataDirectory, shim)
  }

  /** Creates a task without starting it, and returns its PID. Call {@link delete} afterwards. */
  create(files: TaskFiles, spec: OciSpec, streams: StreamPaths): Promise<number> {
    const { id, directory } = files
    const { process, linux, ...rest } = spec
    const stored = runtimeJson({ ...rest, linux: { ...linux, seccomp: undefined } })
    const container = {
      id,
      labels: [{ key: OWNER_LABEL, value: this.#context.dataDirectory }],
      runtime: {
        name: this.#shim,
        options: this.#shim === RUNC_SHIM ? runcOptions(spec) : undefined,
      },
      spec: ociDocument('Spec', stored),
    }
    const create = () => this.#client.call('createContainer', { container })
    return this.#queues.run(id, async () => {
      if ((await tolerating(['ALREADY_EXISTS'], create())) === undefined) {
        await this.#destroy({ id })
        await create()
      }
      // Deleting a leftover unregisters its ID, so this must come afterwards.
      await this.#launcher.register(files)
      const { pid = 0 } = await this.#client.call('createTask', {
        id,
        rootfs: rootMounts(directory, spec),
        ...streams,
        terminal: process['terminal'],
        runtimePath: this.#launcher.path,
      })
      return pid
    })
  }

  /** Kills and deletes a task and its container, or leaves them to the sweep. Idempotent. */
  delete(files: TaskFiles): Promise<void> {
    return this.#queues.run(files.id, async () => {
      try {
        await this.#destroy(files)
      } catch (error) {
        if (!hasCode(error, UNREACHABLE)) throw error
        await this.#launcher.unregister(files.id)
        this.sweep()
      }
    })
  }

  /** Deletes this node's leftovers in the background, as soon as containerd can be reached. */
  sweep(): void {
    this.#needsSweep = true
    if (this.#isSweeping) return
    this.#isSweeping = true
    void this.#sweepUntilDone().finally(() => (this.#isSweeping = false))
  }

  close(): void {
    this.#closed.abort()
  }

  async #sweepUntilDone(): Promise<void> {
    const { clock, log } = this.#context
    const { signal } = this.#closed
    let hasWarned = false
    for (let failures = 0; this.#needsSweep && !signal.aborted;) {
      this.#needsSweep = false
      try {
        await this.#deleteLeftovers()
      } catch (error) {
        if (!hasWarned && !hasCode(error, UNREACHABLE)) {
          hasWarned = true
          log.warn({ err: error }, 'could not delete a leftover container from containerd')
        }
        this.#needsSweep = true
        failures = Math.min(failures + 1, 16)
        // The delay rejects only when the signal aborts, which ends the loop.
        await delay(clock, backoffMs(failures, SWEEP_BACKOFF), signal).catch(() => {})
      }
    }
  }

  async #deleteLeftovers(): Promise<void> {
    const owner = JSON.stringify(this.#context.dataDirectory)
    const filters = [`labels."${OWNER_LABEL}"==${owner},runtime.name=="${this.#shim}"`]
    const { containers = [] } = await this.#client.call('listContainers', { filters })
    const deletions = containers.map(({ id }) =>
      this.#queues.run(id, async () => {
        if (!this.#launcher.isRegistered(id)) await this.#destroy({ id })
      }),
    )
    await Promise.all(deletions)
  }

  async #destroy(task: ProcessName): Promise<void> {
    const client = this.#client
    const deleteTask = () => tolerating(['NOT_FOUND'], client.callTask('Delete', task))
    try {
      await deleteTask()
    } catch (error) {
      if (hasCode(error, UNREACHABLE)) throw error
      // A task cannot be deleted while it is running or paused.
      if ((await client.state(task))?.status === 'paused') await client.callTask('Resume', task)
      await tolerating(['NOT_FOUND'], client.callTask('Kill', task, { signal: SIGKILL }))
      using limit = deadline(this.#context.clock, KILL_TIMEOUT_MS, `container ${task.id}`)
      await client.wait(task, limit.signal)
      await deleteTask()
    }
    await tolerating(['NOT_FOUND'], client.call('deleteContainer', { id: task.id }))
    await this.#launcher.unregister(task.id)
  }
}

/** Mounts Skein's overlay in containerd's bundle, unless the root has a path outside it. */
function rootMounts(directory: string, spec: OciSpec): object[] {
  const { path } = spec['root'] as { readonly path: string }
  return isAbsolute(path)
    ? []
    : [{ type: 'bind', source: join(directory, path), options: ['rbind'] }]
}

/** In a user namespace, the pipes of a process must belong to the container's root user. */
function runcOptions({ linux }: OciSpec): object {
  const [ioUid, ioGid] = [linux['uidMappings'], linux['gidMappings']].map((mappings = []) => {
    const ranges = mappings as readonly { readonly containerID: number; readonly hostID: number }[]
    return ranges.find(({ containerID }) => containerID === 0)?.hostID
  })
  return { typeUrl: 'containerd.runc.v1.Options', value: encode('RuncOptions', { ioUid, ioGid }) }
}
