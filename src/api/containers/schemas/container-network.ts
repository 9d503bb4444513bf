/** Decodes a container's network settings: `--network`, `-p` and the per-network options. */
import type { z } from 'zod'
import { invalidArgument, SwarmError } from '../../../base/errors.ts'
import { blockContains, ipBlock, parseIp } from '../../../base/ip-block.ts'
import { DEVICE_NAME, DEVICE_NAME_RULE } from '../../../store/specs/network-options.ts'
import {
  PREDEFINED_NETWORK,
  type ContainerLink,
  type EndpointRequest,
  type HostPortRequest,
} from '../../../network/local/local-network.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { ContainerNetworkMode } from '../../../runtime/standalone-container.ts'
import type { ContainerBody, HostConfig, endpointSettings } from './container-body.ts'

/** The driver option that names the container's interface. Compose calls it `interface_name`. */
export const DEVICE_OPTION = 'com.docker.network.endpoint.ifname'

const LINK_LOCAL_RANGES: readonly string[] = ['169.254.0.0/16', 'fe80::/10']

/** `NAME[:ALIAS]`, or `/NAME:/PARENT/ALIAS`, which is how `inspect` shows a link. */
const LINK = /^\/?([\w][\w.-]*)(?::(?:\/[\w.-]+\/)?([\w][\w.-]*))?$/

type EndpointSettings = z.output<typeof endpointSettings>

/** @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function parseNetworkMode(body: ContainerBody, host: HostConfig): ContainerNetworkMode {
  const mode = networkName(host.NetworkMode ?? '')
  assertNoConflict(mode, body, host)
  if (body.NetworkDisabled === true || mode === 'none') return { type: 'none' }
  if (mode === 'host') return { type: 'host' }
  if (mode.startsWith('container:')) {
    return { type: 'container', reference: mode.slice('container:'.length) }
  }
  const settings = Object.entries(body.NetworkingConfig?.EndpointsConfig ?? {}).map(
    ([name, endpoint]) => [networkName(name), endpoint] as const,
  )
  const hasSettingsForMode = settings.some(([name]) => name === mode)
  const all = hasSettingsForMode ? settings : [[mode, {}] as const, ...settings]
  return {
    type: 'networks',
    endpoints: all.map(([name, endpoint]) =>
      parseEndpointRequest(
        name,
        name === mode ? withPrimarySettings(endpoint, body, host) : endpoint,
      ),
    ),
    ports: Object.entries(host.PortBindings ?? {}).flatMap(([port, bindings]) => {
      return (bindings.length === 0 ? [{}] : bindings).map((binding) => hostPort(port, binding))
    }),
    publishesAll: host.PublishAllPorts === true,
  }
}

function networkName(name: string): string {
  return name === '' || name === 'default' ? PREDEFINED_NETWORK : name
}

/** Rejects links and a MAC address if the container has no interface of its own. */
function assertNoConflict(mode: string, body: ContainerBody, host: HostConfig): void {
  if (body.NetworkDisabled !== true && !/^(?:host|none|container:.*)$/.test(mode)) return
  const endpoints = Object.values(body.NetworkingConfig?.EndpointsConfig ?? {})
  const hasMac = [body, ...endpoints].some(({ MacAddress: mac = '' }) => mac !== '')
  if (!hasMac && (host.Links ?? []).length === 0) return
  const option = hasMac ? 'a MAC address' : 'links'
  throw invalidArgument(`conflicting options: network mode "${mode}" cannot be used with ${option}`)
}

/** Adds the container-wide settings, which apply to the network that `NetworkMode` names. */
function withPrimarySettings(
  endpoint: EndpointSettings,
  body: ContainerBody,
  host: HostConfig,
): EndpointSettings {
  return {
    ...endpoint,
    MacAddress: endpoint.MacAddress || (body.MacAddress ?? ''),
    Links: [...new Set([...(endpoint.Links ?? []), ...(host.Links ?? [])])],
  }
}

/** @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function parseEndpointRequest(network: string, settings: EndpointSettings): EndpointRequest {
  const { IPAMConfig: addresses = {}, Links: links = [], MacAddress: mac } = settings
  const { LinkLocalIPs: linkLocal = [] } = addresses
  for (const address of linkLocal) assertLinkLocal(address)
  const fields = {
    address: addresses.IPv4Address || undefined,
    ipv6Address: addresses.IPv6Address || undefined,
    linkLocalAddresses: linkLocal.length > 0 ? linkLocal : undefined,
    aliases: settings.Aliases,
    mac: mac ? parseMac(mac) : undefined,
    device: parseDeviceName(network, settings.DriverOpts ?? {}),
    gatewayPriority: settings.GwPriority || undefined,
    links: links.length > 0 ? links.map(parseLink) : undefined,
  }
  return { network, ...withoutUndefined(fields) }
}

function assertLinkLocal(text: string): void {
  const address = parseIp(text)
  if (address && LINK_LOCAL_RANGES.some((range) => blockContains(ipBlock(range), address))) return
  const ranges = LINK_LOCAL_RANGES.join(' or ')
  throw invalidArgument(`invalid link-local address "${text}": must be in ${ranges}`)
}

/** Accepts the notations of Go's `net.ParseMAC`, and returns the one with colons. */
function parseMac(text: string): string {
  const isValid = /^(?:[\da-f]{2}(?:[:-][\da-f]{2}){5}|[\da-f]{4}(?:\.[\da-f]{4}){2})$/i.test(text)
  const bytes = Buffer.from(text.replaceAll(/[:.-]/g, ''), 'hex')
  const isUnicast = bytes.some((byte) => byte !== 0) && (bytes[0] ?? 0) % 2 === 0
  if (isValid && isUnicast) return bytes.toString('hex').replaceAll(/..(?!$)/g, '$&:')
  const rule = 'must be a unicast address such as 02:42:ac:11:00:02'
  throw invalidArgument(`invalid MAC address "${text}": ${rule}`)
}

function parseDeviceName(
  network: string,
  options: Readonly<Record<string, string>>,
): string | undefined {
  const { [DEVICE_OPTION]: device, ...others } = options
  const [unknown] = Object.keys(others)
  if (unknown !== undefined) {
    const message = `network ${network}: driver option "${unknown}" is not supported`
    throw new SwarmError('UNIMPLEMENTED', `${message}; the only one is ${DEVICE_OPTION}`)
  }
  if (device === undefined || DEVICE_NAME.test(device)) return device
  throw invalidArgument(`interface name "${device}" ${DEVICE_NAME_RULE}`)
}

/** @throws INVALID_ARGUMENT */
export function parseLink(text: string): ContainerLink {
  const [, name, alias] = LINK.exec(text) ?? []
  if (name !== undefined) return { name, alias: alias ?? name }
  throw invalidArgument(`invalid link "${text}": must be NAME or NAME:ALIAS`)
}

/** Parses a container port such as `80/tcp` and its host binding. @throws INVALID_ARGUMENT */
function hostPort(
  port: string,
  { HostIp: hostAddress = '', HostPort: hostPortText = '' }: { HostIp?: string; HostPort?: string },
): HostPortRequest {
  const [, digits = '', protocol = 'tcp'] = /^(\d{1,5})(?:\/(tcp|udp|sctp))?$/i.exec(port) ?? []
  const [, first = '', last] = /^(\d{0,5})(?:-(\d{1,5}))?$/.exec(hostPortText) ?? []
  const containerPort = Number(digits)
  const numbers = [containerPort, Number(first), Number(last ?? first)]
  const isValid = digits !== '' && (first !== '' || hostPortText === '')
  if (!isValid || numbers.some((number) => number > 65_535)) {
    throw invalidArgument(`invalid port specification: "${hostPortText}:${port}"`)
  }
  return {
    containerPort,
    protocol: protocol.toLowerCase() as HostPortRequest['protocol'],
    hostAddress,
    hostPort: Number(first),
    ...(last === undefined ? {} : { hostPortLast: Number(last) }),
  }
}
