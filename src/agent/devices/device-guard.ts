/**
 * Ties one run of a task to the devices with which it was started. If one of them is unplugged or
 * replaced, the task is stopped and ends in SHUTDOWN, so it gets a successor whatever its restart
 * policy, and no attempt is used up. The successor waits on this node until the devices are back.
 *
 * The device is not replaced in the running container, because the program's file descriptor would
 * stay dead, and many programs never open the device again. A program that is given a whole
 * directory looks for devices itself, so a directory is mirrored into the container instead.
 */
import { isDeepStrictEqual } from 'node:util'
import { delay } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { StopRequest } from '../../runtime/executor.ts'
import { DirectoryMirror } from '../../runtime/hotplug/directory-mirror.ts'
import type { PluggedDevice, TaskRecord } from '../../runtime/task-directory.ts'
import { isCdiName } from '../../store/specs/device-options.ts'
import { devicePaths, devicesText } from '../../store/tables/node-devices.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { pause } from '../../base/deadline.ts'
import { stopOptions, type WatchComponents } from '../task-watch.ts'
import { isNumberInUse, scanDevices } from './device-scan.ts'

/** Interval between checks of a task's devices. */
const POLL_MS = 250

/** Interval between checks while a task that has lost a device is stopping. */
const STOPPING_POLL_MS = 25

/**
 * A program may fail on an unplugged device before the kernel and udev have removed its path. An
 * exit is blamed on a device that disappears within this time.
 */
const REMOVAL_WAIT_MS = 500

/** After this many failures in a row, a service's task is replaced to get the current devices. */
const MIRROR_FAILURES_MAX = 8

type Components = Pick<WatchComponents, 'clock' | 'log' | 'runtimes' | 'signal'>

export interface GuardedTask {
  readonly directory: string
  readonly record: () => TaskRecord
  readonly onStopSignal: StopRequest['onSignal']
}

export class DeviceGuard {
  readonly #components: Components
  readonly #task: GuardedTask
  /** Paths and CDI names. Empty for a standalone container, which is never stopped. */
  readonly #paths: readonly string[]
  #mirror: DirectoryMirror | undefined
  #mirrorFailures = 0
  /** Describes the first change that was seen. */
  #change: string | undefined
  #wasSignalled = false
  #isFailing = false

  constructor(components: Components, task: GuardedTask) {
    this.#components = components
    this.#task = task
    this.#paths = devicePaths(task.record().task.spec)
  }

  /**
   * Resolves to the task's devices once all of them are plugged in.
   * @throws the signal's reason
   */
  async untilPlugged(
    onWaiting: (reason: string) => Promise<void>,
    signal: AbortSignal,
  ): Promise<PluggedDevice[]> {
    for (let reported = ''; ; await delay(this.#components.clock, POLL_MS, signal)) {
      const found = await this.#findAll()
      if (typeof found !== 'string') return found
      if (found !== reported) await onWaiting(`waiting for ${found}`)
      reported = found
    }
  }

  /** Returns the devices, including the nodes of CDI devices, or describes the missing ones. */
  async #findAll(): Promise<PluggedDevice[] | string> {
    const names = this.#paths.filter(isCdiName)
    const paths = this.#paths.filter((path) => !isCdiName(path))
    const catalogue = names.length > 0 ? await this.#components.runtimes.cdi.read() : undefined
    const edits = await catalogue?.editsFor(names)
    if (typeof edits === 'string') return edits
    const hostPaths = edits?.nodes.map(({ hostPath }) => hostPath) ?? []
    const plugged = await scanDevices([...new Set([...paths, ...hostPaths])])
    const missing = paths.filter((path) => devicesAt(path, plugged).length === 0)
    return missing.length === 0 ? plugged : devicesText(missing)
  }

  /** @throws UNAVAILABLE if a device has changed since the task was prepared */
  async assertUnchanged(): Promise<void> {
    await this.#scan()
    if (this.#change !== undefined) throw new SwarmError('UNAVAILABLE', this.#change)
  }

  /** Resolves like `running`. Until then, stops the task if one of its devices changes. */
  async watchWhile<T>(running: Promise<T>): Promise<T> {
    const done = new AbortController()
    const watching = this.#watch(done.signal)
    try {
      return await running
    } finally {
      done.abort()
      await watching
    }
  }

  /**
   * Returns the change that ended the task, or undefined if `status` is the task's own result.
   * @throws the reason of `components.signal`
   */
  async explain({ state }: TaskStatus): Promise<string | undefined> {
    const { task, devices } = this.#task.record()
    // Repeating a job that has reported success could be harmful.
    const isDone = task.jobIteration !== undefined && state === 'complete' && !this.#wasSignalled
    if (devices === undefined || state === 'shutdown' || isDone) return undefined
    await this.#tryScan({ hasExited: true })
    if (this.#change !== undefined) return this.#change
    await delay(this.#components.clock, REMOVAL_WAIT_MS, this.#components.signal)
    await this.#tryScan({ hasExited: true })
    return this.#change
  }

  async #watch(signal: AbortSignal): Promise<void> {
    let stopped: Promise<void> | undefined
    do {
      const plugged = await this.#tryScan()
      await this.#updateMirror()
      if (plugged === undefined || this.#change === undefined) continue
      if (this.#canReachOtherDevice(plugged))
        await this.#stop({ signalName: 'SIGKILL', graceMs: 0 })
      else stopped ??= this.#stop(stopOptions(this.#task.record()))
    } while (await pause(this.#components.clock, stopped ? STOPPING_POLL_MS : POLL_MS, signal))
    await stopped
  }

  async #updateMirror(): Promise<void> {
    try {
      await this.#mirror?.update()
      this.#mirrorFailures = 0
    } catch (error) {
      this.#mirrorFailures += 1
      if (this.#mirrorFailures !== MIRROR_FAILURES_MAX) return
      const message = 'cannot update a device directory in the running container'
      this.#components.log.warn({ err: error, task: this.#task.record().task.id }, message)
      if (this.#paths.length > 0) this.#change ??= `${message}: ${errorText(error)}`
    }
  }

  /** Returns the devices that must not change while the task runs. */
  #fixedDevices(): PluggedDevice[] {
    const { devices = [] } = this.#task.record()
    return devices.filter(({ path }) => this.#mirror?.covers(path) !== true)
  }

  /** A container is granted device numbers, which the kernel reuses for the next device. */
  #canReachOtherDevice(plugged: readonly PluggedDevice[]): boolean {
    const own = new Set(plugged.map(({ number }) => number))
    return this.#fixedDevices().some(({ number }) => !own.has(number) && isNumberInUse(number))
  }

  async #stop(options: StopRequest): Promise<void> {
    const { runtimes, log } = this.#components
    const fields = { task: this.#task.record().task.id, reason: this.#change }
    log.info({ ...fields, signal: options.signalName }, 'stopping a task whose device has changed')
    const onSignal: StopRequest['onSignal'] = (signal, wasResumed) => {
      this.#wasSignalled = true
      this.#task.onStopSignal?.(signal, wasResumed)
    }
    try {
      await runtimes.stop(this.#task.directory, { ...options, onSignal })
    } catch (error) {
      log.error({ ...fields, err: error }, 'cannot stop a task whose device has changed')
    }
  }

  /** A failure, such as a lack of memory, is only logged, because the devices may be fine. */
  async #tryScan({ hasExited = false } = {}): Promise<readonly PluggedDevice[] | undefined> {
    try {
      const plugged = await this.#scan()
      if (hasExited) await this.#checkDirectories()
      this.#isFailing = false
      return plugged
    } catch (error) {
      const fields = { err: error, task: this.#task.record().task.id }
      if (!this.#isFailing) this.#components.log.warn(fields, 'cannot check the devices of a task')
      this.#isFailing = true
      return undefined
    }
  }

  /** A task that exits while one of its directories is empty has probably lost its device. */
  async #checkDirectories(): Promise<void> {
    for (const path of this.#paths.filter((item) => this.#mirror?.covers(item))) {
      if ((await scanDevices([path])).length === 0) this.#change ??= `device ${path} was unplugged`
    }
  }

  async #scan(): Promise<readonly PluggedDevice[]> {
    this.#mirror ??= await DirectoryMirror.open(this.#task.directory)
    const granted = this.#fixedDevices()
    const paths = [...new Set(granted.map(({ path }) => path))]
    const plugged = await scanDevices(paths)
    for (const path of paths) {
      const current = devicesAt(path, plugged)
      if (isDeepStrictEqual(current, devicesAt(path, granted))) continue
      const event = current.length === 0 ? 'was unplugged' : 'was plugged in again or replaced'
      this.#change ??= `device ${path} ${event}`
    }
    return plugged
  }
}

function devicesAt(path: string, devices: readonly PluggedDevice[]): PluggedDevice[] {
  return devices.filter((device) => device.path === path)
}
