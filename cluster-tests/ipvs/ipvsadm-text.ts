/** Formats a table as `ipvsadm -Sn` prints it, for an independent check of the kernel's state. */
import { endpointText } from '../../src/network/netlink/generic/ipvs.ts'
import type { ServiceKey, ServiceOptions } from '../../src/network/netlink/generic/ipvs.ts'
import type { IpvsTable } from '../../src/network/testing/ipvs-tables.ts'
import type { TableDestination, TableService } from '../../src/network/ipvs/table.ts'
import { shInNamespace } from './case.ts'

const PROTOCOL_OPTION = { tcp: '-t', udp: '-u', sctp: '--sctp-service' } as const
const FORWARDING_OPTION = { masquerade: '-m', direct: '-g', tunnel: '-i', local: '-l' } as const

/** Returns the sorted lines for a table. */
export function tableLines(table: IpvsTable): string[] {
  return [...table.values()].flatMap(serviceLines).toSorted()
}

/** Returns the sorted lines that ipvsadm prints for a namespace. */
export function ipvsadmLines(netns: string): string[] {
  return shInNamespace(netns, 'ipvsadm -Sn')
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '')
    .toSorted()
}

function serviceLines(service: TableService): string[] {
  const key = formatKey(service.key)
  const destinations = [...service.destinations.values()]
  return [
    [`-A ${key} -s ${service.options.scheduler}`, ...formatOptions(service)].join(' '),
    ...destinations.map((destination) => destinationLine(key, destination)),
  ]
}

function formatKey(key: ServiceKey): string {
  // ipvsadm prints marks as signed numbers.
  if (key.type === 'mark') return `-f ${key.mark | 0}${key.family === 'ipv6' ? ' -6' : ''}`
  return `${PROTOCOL_OPTION[key.protocol]} ${endpointText(key.address, key.port)}`
}

function formatOptions({ key, options }: TableService): string[] {
  const parts: string[] = []
  const { persistence } = options
  if (persistence !== undefined) {
    parts.push(`-p ${persistence.timeoutSeconds}`)
    const isIpv6 = key.type === 'mark' ? key.family === 'ipv6' : key.address.includes(':')
    if (persistence.prefixBits < (isIpv6 ? 128 : 32)) {
      parts.push(`-M ${isIpv6 ? persistence.prefixBits : formatMask(persistence.prefixBits)}`)
    }
  }
  if (options.onePacket) parts.push('-o')
  const flags = schedulerFlags(options)
  return flags.length === 0 ? parts : [...parts, `-b ${flags.join(',')}`]
}

/** ipvsadm names the flags of the sh and mh schedulers, and numbers those of the others. */
function schedulerFlags({ scheduler, schedulerFallback, schedulerPort }: ServiceOptions): string[] {
  const isNamed = scheduler === 'sh' || scheduler === 'mh'
  const name = (named: string, number: string): string =>
    isNamed ? `${scheduler}-${named}` : `flag-${number}`
  return [
    ...(schedulerFallback ? [name('fallback', '1')] : []),
    ...(schedulerPort ? [name('port', '2')] : []),
  ]
}

function formatMask(bits: number): string {
  const mask = (0xffff_ffff << (32 - bits)) >>> 0
  return [mask >>> 24, mask >>> 16, mask >>> 8, mask].map((part) => part & 0xff).join('.')
}

function destinationLine(key: string, { key: destination, options }: TableDestination): string {
  const { address, port } = destination
  const { forwarding, weight, tunnel } = options
  const flags = [FORWARDING_OPTION[forwarding], `-w ${weight}`]
  if (tunnel !== undefined) {
    flags.push(`--tun-type ${tunnel.type}`)
    if (tunnel.type === 'gue') flags.push(`--tun-port ${tunnel.port}`)
    if (tunnel.type !== 'ipip') flags.push('--tun-nocsum')
  }
  return `-a ${key} -r ${endpointText(address, port)} ${flags.join(' ')}`
}

/** Returns the sorted thresholds of a table's destinations, which `-Sn` omits. */
export function thresholdLines(table: IpvsTable): string[] {
  const destinations = [...table.values()].flatMap((service) => [...service.destinations.values()])
  return destinations
    .map(({ key, options }) => {
      const { upperThreshold, lowerThreshold } = options
      return `${endpointText(key.address, key.port)} ${upperThreshold} ${lowerThreshold}`
    })
    .toSorted()
}

/** Returns the sorted thresholds that ipvsadm prints for a namespace. */
export function ipvsadmThresholds(netns: string): string[] {
  return shInNamespace(netns, 'ipvsadm -Ln --thresholds')
    .split('\n')
    .filter((line) => /^ +-> [0-9[]/.test(line))
    .map((line) => line.trim().split(/ +/).slice(1, 4).join(' '))
    .toSorted()
}
