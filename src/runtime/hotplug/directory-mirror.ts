/**
 * Keeps the device directories of a running container, such as /dev/bus/usb, in step with the
 * host's. The container gets a node and a cgroup rule for each device, and loses both with it.
 *
 * A bind mount with a rule for the major number would need no daemon. However, it would also allow
 * devices outside the directory, and let the container change the host's nodes.
 */
import { realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import { isAlive, type ProcessIdentity } from '../../host/process-identity.ts'
import {
  MIRROR_FILE,
  findDevices,
  isPseudoTerminal,
  ruleFor,
  type DeviceNode,
  type GrantedDevice,
  type MirrorRecord,
} from '../oci/devices.ts'
import { findCgroups } from '../operations/cgroup.ts'
import { readIdMapping } from '../shared/id-mapping.ts'
import { TaskFiles } from '../shared/task-files.ts'

export class DirectoryMirror {
  readonly #files: TaskFiles
  #record: MirrorRecord

  private constructor(directory: string, record: MirrorRecord) {
    this.#files = new TaskFiles(directory)
    this.#record = record
  }

  /** Returns undefined if the task has no device directory, or an older release started it. */
  static async open(directory: string): Promise<DirectoryMirror | undefined> {
    // The cast is safe because only this class and `ContainerBundles` write the file.
    const record = (await readJsonFile(join(directory, MIRROR_FILE))) as MirrorRecord | undefined
    return record && new DirectoryMirror(directory, record)
  }

  /** Whether `path` is one of the mirrored directories of the host. */
  covers(path: string): boolean {
    return this.#record.directories.some(({ source }) => source === path)
  }

  /** Applies the host's changes, unless the container has exited. Calls must not overlap. */
  async update(): Promise<void> {
    const present = await this.#scan()
    const { granted, pending = [] } = this.#record
    const [added, removed] = [without(present, granted), without(granted, present)]
    if (added.length + removed.length + pending.length === 0) return
    const init = await this.#files.readProcess()
    if (init === undefined || !isAlive(init)) return
    const changed = [...added, ...removed]
    await this.#save(without(granted, removed), [...without(pending, changed), ...changed])
    try {
      await this.#apply(init, present)
    } catch (error) {
      if (isAlive(init)) throw error
    }
  }

  async #scan(): Promise<GrantedDevice[]> {
    const present: GrantedDevice[] = []
    for (const mapping of this.#record.directories) {
      const found = await findDevices(mapping)
      // The kernel removes a directory together with its last device.
      if (typeof found === 'string') continue
      const devices = found.filter((device) => !isPseudoTerminal(device))
      present.push(...devices.map(({ node }) => ({ node, access: mapping.access })))
    }
    return present
  }

  /** The rules change first, so that a program can open a node as soon as it sees it. */
  async #apply(init: ProcessIdentity, present: readonly GrantedDevice[]): Promise<void> {
    const { pending = [], fixedRules: fixed, reservedPaths } = this.#record
    // These modules need koffi, which tasks with single devices can do without.
    const { changeDeviceRules } = await import('./device-cgroup.ts')
    const { placeNode, removeNode } = await import('./device-nodes.ts')
    await using root = await Directory.openRoot(`/proc/${init.pid}/root`)
    const cgroups = await findCgroups(init.pid, this.#files.id)
    // The PID could belong to another process by now.
    if (!isAlive(init)) return
    if (fixed !== undefined) {
      const [before, after] = [pending.map(ruleFor), present.map(ruleFor)]
      await changeDeviceRules(cgroups, { fixed, before, after })
    }
    const mapping = await readIdMapping(this.#files.directory)
    const nodes = new Map<string, DeviceNode>(present.map(({ node }) => [node.path, node]))
    for (const path of new Set(pending.map(({ node }) => node.path))) {
      if (reservedPaths.some((reserved) => isAtOrBelow(path, reserved))) continue
      const node = nodes.get(path)
      await (node === undefined ? removeNode(root, path) : placeNode(root, node, mapping))
    }
    await this.#save(present, [])
  }

  async #save(granted: readonly GrantedDevice[], pending: readonly GrantedDevice[]): Promise<void> {
    const record = { ...this.#record, granted, pending }
    // The file is normally a link to one in memory.
    await writeJsonFile(await realpath(join(this.#files.directory, MIRROR_FILE)), record)
    this.#record = record
  }
}

function without(all: readonly GrantedDevice[], others: readonly GrantedDevice[]): GrantedDevice[] {
  const byPath = Map.groupBy(others, ({ node }) => node.path)
  return all.filter(
    (device) => !byPath.get(device.node.path)?.some((other) => isDeepStrictEqual(device, other)),
  )
}
