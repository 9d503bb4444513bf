/** Decodes a container's network settings: `--network`, `-p` and the per-network options. */
import type { z } from 'zod'
import { SwarmError } from '../../../base/errors.ts'
import type { EndpointRequest, HostPortRequest } from '../../../network/local/local-network.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { ContainerNetworkMode } from '../../../runtime/standalone-container.ts'
import type { ContainerBody, HostConfig, endpointSettings } from './container-body.ts'

/** The network that containers join by default. */
const DEFAULT_NETWORK = 'bridge'

/** @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function parseNetworkMode(body: ContainerBody, host: HostConfig): ContainerNetworkMode {
  const mode = networkName(host.NetworkMode ?? '')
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
    endpoints: all.map(([name, endpoint]) => parseEndpointRequest(name, endpoint)),
    ports: Object.entries(host.PortBindings ?? {}).flatMap(([port, bindings]) => {
      return (bindings.length === 0 ? [{}] : bindings).map((binding) => hostPort(port, binding))
    }),
    publishesAll: host.PublishAllPorts === true,
  }
}

function networkName(name: string): string {
  return name === '' || name === 'default' ? DEFAULT_NETWORK : name
}

/** @throws UNIMPLEMENTED */
export function parseEndpointRequest(
  network: string,
  settings: z.output<typeof endpointSettings>,
): EndpointRequest {
  const { IPAMConfig: addresses = {}, Links: links = [], DriverOpts: options = {} } = settings
  const isPlainLink = links.every((link) => {
    const [name, alias = name] = link.split(':')
    return alias === name
  })
  const unsupported = [
    ['IPv6 addresses', (addresses.IPv6Address ?? '') !== ''],
    ['link-local addresses', (addresses.LinkLocalIPs ?? []).length > 0],
    ['custom MAC addresses', (settings.MacAddress ?? '') !== ''],
    ['driver options', Object.keys(options).length > 0],
    ['links with an alias (use a network alias)', !isPlainLink],
  ] as const
  const [feature] = unsupported.find(([, isRequested]) => isRequested) ?? []
  if (feature !== undefined) {
    throw new SwarmError('UNIMPLEMENTED', `network ${network}: ${feature} are not supported`)
  }
  const address = addresses.IPv4Address || undefined
  return { network, ...withoutUndefined({ address, aliases: settings.Aliases }) }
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
    const message = `invalid port specification: "${hostPortText}:${port}"`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  return {
    containerPort,
    protocol: protocol.toLowerCase() as HostPortRequest['protocol'],
    hostAddress,
    hostPort: Number(first),
    ...(last === undefined ? {} : { hostPortLast: Number(last) }),
  }
}
