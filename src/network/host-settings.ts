/**
 * Tracks the host settings that this node changes, and restores them when it leaves the swarm.
 *
 * - A setting's original value is recorded durably before it is first changed, so a crash at any
 *   point leaves a record of everything that may have changed.
 * - A setting is restored only if it still has the value we set. Later changes by others are kept.
 * - If someone resets a setting, we override it again and eventually restore the value they set.
 * - Some settings have side effects (`net/ipv4/devinet.c`, `inet_forward_change`;
 *   `net/ipv6/addrconf.c`, `addrconf_fixup_forwarding`): setting the host's forwarding flag also
 *   sets that of every device, and so does restoring it. Dependent settings that would end up with
 *   the wrong value are recorded too.
 * - A record from another boot or network namespace does not apply to this one.
 */
import { errorText, isSwarmError } from '../base/errors.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import type { AddressFamily } from './interfaces.ts'
import type { SettingAccess } from './setting-access.ts'

/** A setting that we changed. */
export interface ChangedSetting {
  readonly name: string
  /** The original value, to be restored. */
  readonly was: string
  /** The value we set, directly or as a side effect of another setting. */
  readonly made: string
}

/** The persistent record of our changes to the host. */
export interface HostRecord {
  /** The node that changed the host. Device and table names are derived from this ID. */
  readonly nodeId: string
  /** Identifies the boot and network namespace that the settings belong to. */
  readonly kernel: string
  /** The changed settings, oldest change first. */
  readonly changed: readonly ChangedSetting[]
}

/** Storage for the record. A write is durable once it resolves. */
export interface HostRecordStore {
  read(): Promise<HostRecord | undefined>
  write(record: HostRecord): Promise<void>
  remove(): Promise<void>
}

/** Returns an in-memory record store, for tests and probes. */
export function memoryRecordStore(): HostRecordStore {
  let stored: HostRecord | undefined
  return {
    read: () => Promise.resolve(stored),
    write: async (record) => Promise.resolve(void (stored = record)),
    remove: async () => Promise.resolve(void (stored = undefined)),
  }
}

/** The sysctls that enable IP forwarding. */
export const FORWARDING = {
  ipv4: 'net/ipv4/ip_forward',
  ipv6: 'net/ipv6/conf/all/forwarding',
} as const
const FAMILIES = ['ipv4', 'ipv6'] as const

/** Reads, changes and restores host settings. Changes are serialised. */
export class HostSettings {
  readonly #access: SettingAccess
  readonly #store: HostRecordStore
  readonly #queue = new SerialQueue()
  readonly #filterProblems = new Map<AddressFamily, string>()

  constructor(access: SettingAccess, store: HostRecordStore = memoryRecordStore()) {
    this.#access = access
    this.#store = store
  }

  /** Warnings for address families in which the host forwards more than containers need. */
  get problems(): readonly string[] {
    return [...this.#filterProblems.values()]
  }

  /** Returns the value, or undefined if this kernel has no such setting. @throws NetlinkError */
  read(name: string): Promise<string | undefined> {
    return this.#access.read(name)
  }

  /** Returns the names of all network devices. @throws NetlinkError */
  devices(): Promise<readonly string[]> {
    return this.#access.devices()
  }

  /** Changes a setting without recording it, for settings that disappear with a device we own. */
  async setOwn(name: string, value: string): Promise<boolean> {
    if ((await this.#access.read(name)) === value) return false
    await this.#access.write(name, value)
    return true
  }

  /**
   * Changes a host setting and returns whether its value was different. Returns false if the
   * setting does not exist.
   * @throws NetlinkError, or STORAGE_FULL if the change cannot be recorded
   */
  set(name: string, value: string): Promise<boolean> {
    return this.#queue.run(async () => {
      const differs = await this.#maybeRecord(name, value)
      if (differs) await this.#access.write(name, value)
      return differs
    })
  }

  /** Like {@link set}, but leaves a setting alone if it is missing or already high enough. */
  async raise(name: string, minimum: number): Promise<boolean> {
    if (Number((await this.read(name)) ?? Infinity) >= minimum) return false
    return await this.set(name, String(minimum))
  }

  /**
   * Enables forwarding and returns whether it was off. Unless the host was already forwarding, a
   * filter restricts forwarding to container traffic. Containers still work if the filter cannot be
   * installed; see {@link problems}.
   * @throws the same errors as `set`
   */
  forward(family: AddressFamily): Promise<boolean> {
    return this.#queue.run(async () => {
      const wasOff = await this.#maybeRecord(FORWARDING[family], '1')
      await this.#installFilter(family)
      if (wasOff) await this.#access.write(FORWARDING[family], '1')
      return wasOff
    })
  }

  /** Restores one setting if we changed it. @throws NetlinkError, STORAGE_FULL */
  restoreSetting(name: string): Promise<void> {
    return this.#queue.run(async () => {
      const record = await this.#readRecord()
      const setting = record?.changed.find((entry) => entry.name === name)
      if (record === undefined || setting === undefined) return
      if ((await this.#access.read(name)) === setting.made) await this.setOwn(name, setting.was)
      await this.#store.write({
        ...record,
        changed: record.changed.filter((entry) => entry !== setting),
      })
    })
  }

  /**
   * Records the node ID that devices and tables are named after. Call it before creating any device
   * or table.
   */
  claim(nodeId: string): Promise<void> {
    return this.#queue.run(async () => {
      const record = await this.#readRecord()
      if (record?.nodeId === nodeId) return
      await this.#store.write({ ...(record ?? (await this.#emptyRecord(nodeId))), nodeId })
    })
  }

  /** Returns the recorded node ID, even from an earlier boot, or undefined if there is none. */
  claimedNodeId(): Promise<string | undefined> {
    return this.#queue.run(async () => (await this.#store.read())?.nodeId || undefined)
  }

  /** Whether the record says that we changed this setting. */
  hasChanged(name: string): Promise<boolean> {
    return this.#queue.run(async () => {
      return (await this.#readRecord())?.changed.some((entry) => entry.name === name) ?? false
    })
  }

  /** Restores all settings and deletes the record. @throws NetlinkError, INTERNAL */
  restore(): Promise<void> {
    return this.#queue.run(async () => {
      const changed = (await this.#readRecord())?.changed ?? []
      const targets: { readonly name: string; readonly value: string }[] = []
      for (const { name, was, made } of changed.toReversed()) {
        const current = await this.#access.read(name)
        if (current !== undefined) targets.push({ name, value: current === made ? was : current })
      }
      // Two passes, because restoring one setting can change another that was already restored.
      for (const { name, value } of [...targets, ...targets]) await this.setOwn(name, value)
      for (const family of FAMILIES) {
        if (changed.some(({ name }) => name === FORWARDING[family]))
          await this.#removeFilter(family)
      }
      await this.#store.remove()
    })
  }

  /** Records an upcoming change. Returns false if there is nothing to change. */
  async #maybeRecord(name: string, value: string): Promise<boolean> {
    const was = await this.#access.read(name)
    if (was === undefined || was === value) return false
    const record = (await this.#readRecord()) ?? (await this.#emptyRecord(''))
    const dependents = await this.#dependentChanges(name, { was, value })
    const others = record.changed.filter(
      (entry) => entry.name !== name && !dependents.has(entry.name),
    )
    const dependentEntries = [...dependents.values()].filter((entry) => entry !== undefined)
    await this.#store.write({
      ...record,
      changed: [...others, { name, was, made: value }, ...dependentEntries],
    })
    return true
  }

  /** Installs the forwarding filter if we were the ones to enable forwarding. */
  async #installFilter(family: AddressFamily): Promise<void> {
    const changed = (await this.#readRecord())?.changed ?? []
    if (!changed.some(({ name }) => name === FORWARDING[family])) return
    try {
      await this.#access.filter.install(
        family,
        family === 'ipv4' ? previouslyForwardingDevices(changed) : [],
      )
      this.#filterProblems.delete(family)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const problem = `this host now routes ${family} between all of its networks`
      this.#filterProblems.set(
        family,
        `${problem}; restrict this in the host firewall: ${errorText(error)}`,
      )
    }
  }

  async #removeFilter(family: AddressFamily): Promise<void> {
    const wasInstalled = !this.#filterProblems.delete(family)
    try {
      await this.#access.filter.remove(family)
    } catch (error) {
      // Without nftables there is no filter to remove.
      if (wasInstalled && !isSwarmError(error, 'UNAVAILABLE')) throw error
    }
  }

  /** Returns the record, without any changes made in another boot or namespace. */
  async #readRecord(): Promise<HostRecord | undefined> {
    const record = await this.#store.read()
    if (record === undefined) return undefined
    const kernel = await this.#access.kernel()
    return record.kernel === kernel ? record : { nodeId: record.nodeId, kernel, changed: [] }
  }

  async #emptyRecord(nodeId: string): Promise<HostRecord> {
    return { nodeId, kernel: await this.#access.kernel(), changed: [] }
  }

  /**
   * Returns the settings that change along with `name`. Each maps to the entry to record if
   * restoring `name` would leave it with the wrong value, and to undefined otherwise.
   */
  async #dependentChanges(
    name: string,
    change: { readonly was: string; readonly value: string },
  ): Promise<ReadonlyMap<string, ChangedSetting | undefined>> {
    const dependents = new Map<string, ChangedSetting | undefined>()
    for (const dependent of await this.#dependentNames(name)) {
      const isRedirects = dependent.endsWith('accept_redirects')
      const impliedValue = (value: string): string => (isRedirects ? inverse(value) : value)
      const was = await this.#access.read(dependent)
      const isWrong = was !== undefined && was !== impliedValue(change.was)
      const made = impliedValue(change.value)
      dependents.set(dependent, isWrong ? { name: dependent, was, made } : undefined)
    }
    return dependents
  }

  async #dependentNames(name: string): Promise<readonly string[]> {
    const family = FAMILIES.find((entry) => FORWARDING[entry] === name)
    if (family === undefined) return []
    const devices = ['default', ...(await this.#access.devices())]
    const forwarding = devices.map((device) => `net/${family}/conf/${device}/forwarding`)
    return family === 'ipv4' ? ['net/ipv4/conf/all/accept_redirects', ...forwarding] : forwarding
  }
}

/** Returns the devices that were forwarding IPv4 while host-wide forwarding was off. */
function previouslyForwardingDevices(changed: readonly ChangedSetting[]): readonly string[] {
  return changed.flatMap(({ name, was }) => {
    const [, device] = /^net\/ipv4\/conf\/([^/"]+)\/forwarding$/.exec(name) ?? []
    return device === undefined || device === 'default' || was === '0' ? [] : [device]
  })
}

function inverse(value: string): string {
  return value === '0' ? '1' : '0'
}
