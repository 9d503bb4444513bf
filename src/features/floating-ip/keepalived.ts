/**
 * The keepalived of one floating address. Its state is in a directory under /run, so the next
 * daemon can adopt it and a full disk does not affect it. The directory exists for as long as the
 * address might be assigned, which keeps the node from advertising it.
 */
import { constants, existsSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { constants as system, uptime } from 'node:os'
import { dirname, join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { readJsonFile, readTextFile, writeJsonFile } from '../../base/json-file.ts'
import { floatingDirectory, startedAddresses } from '../../host/floating-addresses.ts'
import {
  decodeProcessIdentity,
  isAlive,
  killOrphans,
  signalProcess,
} from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import { runTool } from '../../host/run-command.ts'
import { PREFERENCES, configuration, hostPrefix, type Preference } from './configuration.ts'
import { startSupervisor } from './supervisor.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** keepalived yields this long after the last renewal. It must cover an upgrade on a slow board. */
const LEASE_SECONDS = 30

const STOP_TIMEOUT_MS = 5_000
const POLL_MS = 20

/** Files are overwritten in place, so that their readers never find them empty. */
const IN_PLACE = { flag: constants.O_WRONLY | constants.O_CREAT }

export class Keepalived {
  readonly #clock: Clock
  readonly #address: string
  readonly #directory: string

  constructor(clock: Clock, options: { readonly dataDirectory: string; readonly address: string }) {
    this.#clock = clock
    this.#address = options.address
    this.#directory = floatingDirectory(options.dataDirectory, options.address)
  }

  /** Returns the supervisor that was started last, which may have exited. */
  async supervisor(): Promise<ProcessIdentity | undefined> {
    return decodeProcessIdentity(await readJsonFile(this.#path('process.json')))
  }

  /**
   * Whether it was started on one of these devices. A device that was created again under the same
   * name does not count, because keepalived can no longer send IPv6 advertisements on it.
   */
  async usesOneOf(devices: readonly string[]): Promise<boolean> {
    const text = await readTextFile(this.#path('keepalived.conf'))
    const device = / interface (\S+)/.exec(text ?? '')?.[1] ?? ''
    if (!devices.includes(device)) return false
    const recorded = await readTextFile(this.#path('device-index'))
    if (recorded !== undefined) return recorded === (await deviceIndex(device))
    // Release 0.4.0 did not record the index.
    await this.#recordIndex(device)
    return true
  }

  async start(device: string, preference: Preference): Promise<void> {
    const [address, directory] = [this.#address, this.#directory]
    // Other users need access to /run/skein, which can hold the API socket.
    await mkdir(dirname(directory), { recursive: true, mode: 0o755 })
    await mkdir(directory, { mode: 0o700 })
    const text = configuration({ address, device, preferenceFile: this.#path('preferred') })
    await writeFile(this.#path('keepalived.conf'), text)
    await this.#recordIndex(device)
    await this.renew(preference)
    const record = (identity: ProcessIdentity): Promise<void> =>
      writeJsonFile(this.#path('process.json'), identity)
    await startSupervisor({ directory, device, prefix: hostPrefix(address), record })
  }

  async renew(preference: Preference): Promise<void> {
    await writeFile(this.#path('preferred'), `${PREFERENCES[preference]}\n`, IN_PLACE)
    await writeFile(this.#path('lease'), `${Math.ceil(uptime()) + LEASE_SECONDS}\n`, IN_PLACE)
  }

  /** Lets keepalived hand the address over, and removes anything that a crash has left behind. */
  async stop(): Promise<void> {
    if (!existsSync(this.#directory)) return
    const supervisor = await this.supervisor()
    if (supervisor !== undefined) {
      signalProcess(supervisor, system.signals.SIGTERM)
      const endMs = this.#clock.monotonicMs() + STOP_TIMEOUT_MS
      while (isAlive(supervisor) && this.#clock.monotonicMs() < endMs)
        await delay(this.#clock, POLL_MS)
      killOrphans(supervisor)
      for (const { device, prefix } of await this.assignments()) {
        if (prefix === hostPrefix(this.#address))
          await runTool(['ip', 'address', 'del', prefix, 'dev', device])
      }
    }
    await removeTree(this.#directory)
  }

  /** Lists the devices that have the address. Node's own list omits those without a carrier. */
  async assignments(): Promise<Record<'device' | 'prefix', string>[]> {
    const text = await runTool(['ip', '-oneline', 'address', 'show', 'to', this.#address])
    const lines = [...text.matchAll(/^\d+: (\S+)\s+inet6? (\S+)/gm)]
    return lines.map(([, device = '', prefix = '']) => ({ device, prefix }))
  }

  async #recordIndex(device: string): Promise<void> {
    await writeFile(this.#path('device-index'), await deviceIndex(device))
  }

  #path(name: string): string {
    return join(this.#directory, name)
  }
}

/**
 * Returns the kernel's index of an Ethernet device, or an empty string. Unlike /sys, this file
 * always describes the reader's network namespace.
 */
async function deviceIndex(device: string): Promise<string> {
  const lines = (await readTextFile('/proc/net/dev_mcast'))?.split('\n') ?? []
  return lines.map((line) => line.split(/\s+/)).find(([, name]) => name === device)?.[0] ?? ''
}

export async function stopAll(clock: Clock, dataDirectory: string): Promise<void> {
  const stop = (address: string): Promise<void> =>
    new Keepalived(clock, { dataDirectory, address }).stop()
  await Promise.all(startedAddresses(dataDirectory).map(stop))
}
