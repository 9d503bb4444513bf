/**
 * Reads and writes the settings of a network namespace. Most are files under `/proc/sys`. The IPVS
 * idle timeouts have no such file, and are exposed as the setting `ipvs/timeouts` (`900 120 300`:
 * seconds for TCP, TCP after FIN, and UDP). Without the addon, only this process's namespace is
 * accessible, and the IPVS timeouts are unavailable.
 */
import { statSync } from 'node:fs'
import { readFile, readdir, writeFile } from 'node:fs/promises'
import { errorText } from '../base/errors.ts'
import { forwardingFilter, type ForwardingFilter } from './forwarding-filter.ts'
import { resolveFamily } from './netlink/generic/generic.ts'
import { IPVS_FAMILY } from './netlink/generic/ipvs-layout.ts'
import { decodeTimeouts } from './netlink/generic/ipvs-reply.ts'
import { getTimeouts, setTimeouts } from './netlink/generic/ipvs.ts'
import { decodeLink } from './netlink/rtnetlink/link-reply.ts'
import { dumpLinks } from './netlink/rtnetlink/link.ts'
import type { Native } from '../host/addon.ts'
import { NetlinkError, isNetlinkError } from './netlink/netlink-error.ts'
import { NetlinkSocket } from './netlink/socket.ts'
import { readSysctl, writeSysctl } from './netlink/sysctl.ts'

/** Accesses the settings of one network namespace by name. */
export interface SettingAccess {
  /** Returns the value, or undefined if there is no such setting. @throws NetlinkError */
  read(name: string): Promise<string | undefined>
  /** @throws NetlinkError */
  write(name: string, value: string): Promise<void>
  /** Returns the names of the namespace's devices. @throws NetlinkError */
  devices(): Promise<readonly string[]>
  /** Returns a string that identifies the boot and namespace that the settings belong to. */
  kernel(): Promise<string>
  readonly filter: ForwardingFilter
}

/** Name of the setting for the IPVS connection idle timeouts. */
export const IPVS_TIMEOUTS_NAME = 'ipvs/timeouts'

const BOOT_ID = '/proc/sys/kernel/random/boot_id'

/** Accesses the settings of any namespace through the addon. */
export function nativeSettings(native: Native, netns?: string): SettingAccess {
  return {
    read: (name) =>
      (name === IPVS_TIMEOUTS_NAME
        ? withIpvs(native, netns, readTimeouts)
        : readSysctl(native, { name, netns })
      ).catch(ignoreNotFound),
    write: (name, value) =>
      name === IPVS_TIMEOUTS_NAME
        ? withIpvs(native, netns, (socket, family) => writeTimeouts(socket, family, value))
        : writeSysctl(native, { name, netns }, value),
    async devices() {
      await using socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
      return (await socket.dump(dumpLinks())).map((message) => decodeLink(message).name)
    },
    filter: forwardingFilter(native, netns),
    kernel: () => kernelIdentity(netns ?? '/proc/self/ns/net'),
  }
}

/** Accesses the settings of this process's namespace through the file system. */
export function procSettings(): SettingAccess {
  return {
    async read(name) {
      try {
        return (await readFile(sysctlPath(name), 'utf8')).trimEnd()
      } catch (error) {
        return ignoreNotFound(asNetlinkError(error, `read sysctl "${name}"`))
      }
    },
    async write(name, value) {
      try {
        await writeFile(sysctlPath(name), value)
      } catch (error) {
        throw asNetlinkError(error, `write sysctl "${name}"`)
      }
    },
    async devices() {
      const all = await readdir(sysctlPath('net/ipv4/conf'))
      return all.filter((name) => name !== 'all' && name !== 'default')
    },
    filter: forwardingFilter(),
    kernel: () => kernelIdentity('/proc/self/ns/net'),
  }
}

function sysctlPath(name: string): string {
  return `/proc/sys/${name}`
}

async function kernelIdentity(netns: string): Promise<string> {
  return `${(await readFile(BOOT_ID, 'utf8')).trim()} ${statSync(netns).ino}`
}

function ignoreNotFound(error: unknown): undefined {
  if (!isNetlinkError(error, 'ENOENT')) throw error
}

function asNetlinkError(error: unknown, operation: string): unknown {
  if (!(error instanceof Error) || !('code' in error)) return error
  return new NetlinkError(String(error.code), operation, errorText(error), error)
}

async function withIpvs<T>(
  native: Native,
  netns: string | undefined,
  use: (socket: NetlinkSocket, family: number) => Promise<T>,
): Promise<T> {
  await using socket = await NetlinkSocket.open(native, { protocol: 'generic', netns })
  const { id } = await resolveFamily(socket, IPVS_FAMILY)
  return await use(socket, id)
}

async function readTimeouts(socket: NetlinkSocket, family: number): Promise<string> {
  const [message] = await socket.request(getTimeouts(family))
  if (message === undefined) throw new NetlinkError('ENOENT', 'get timeouts')
  const { tcpSeconds, tcpFinSeconds, udpSeconds } = decodeTimeouts(message)
  return `${tcpSeconds} ${tcpFinSeconds} ${udpSeconds}`
}

async function writeTimeouts(socket: NetlinkSocket, family: number, value: string): Promise<void> {
  const [tcpSeconds = 0, tcpFinSeconds = 0, udpSeconds = 0] = value.split(' ').map(Number)
  await socket.request(setTimeouts(family, { tcpSeconds, tcpFinSeconds, udpSeconds }))
}
