/** Converts the port and network flags of `skein run` to fields of the create request. */
import type { ContainerBody, HostConfig } from '../../api/containers/schemas/container-body.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, invalidFlag } from '../parser/command.ts'
import { parsePortBindings } from './publish.ts'

/** Network modes in which a container has no interface of its own. */
const SHARED_MODE = /^(?:host|none|container:.*)$/

interface NetworkFields {
  readonly config: Pick<ContainerBody, 'ExposedPorts' | 'NetworkingConfig'>
  readonly host: Pick<HostConfig, 'NetworkMode' | 'PortBindings' | 'PublishAllPorts' | 'Links'>
}

/** The fields of the long syntax of `--network`, apart from `name`. */
const ENDPOINT_KEYS = [
  'alias',
  'ip',
  'ip6',
  'link-local-ip',
  'mac-address',
  'gw-priority',
  'driver-opt',
]

/** The flags that apply to the first network, by the field that they set. */
const FIRST_NETWORK_FLAGS = {
  alias: 'network-alias',
  ip: 'ip',
  ip6: 'ip6',
  'link-local-ip': 'link-local-ip',
  'mac-address': 'mac-address',
} as const

type Field = readonly [key: string, value: string]
type EndpointSettings = NonNullable<
  NonNullable<ContainerBody['NetworkingConfig']>['EndpointsConfig']
>[string]

interface Endpoint {
  readonly network: string
  readonly fields: readonly Field[]
}

/** @throws CommandError */
export function parseNetworkFlags(args: Arguments): NetworkFields {
  const bindings = args.list('publish').flatMap(parsePortBindings)
  const ports = [...bindings.map(({ port }) => port), ...args.list('expose').flatMap(parseExpose)]
  const endpoints = parseEndpoints(args)
  const PortBindings = Object.fromEntries(
    [...Map.groupBy(bindings, ({ port }) => port)].map(([port, group]) => {
      return [port, group.map(({ HostIp, HostPort }) => ({ HostIp, HostPort }))]
    }),
  )
  const EndpointsConfig = Object.fromEntries(
    endpoints.map(({ network, fields }) => [network, toEndpointSettings(fields)]),
  )
  const links = args.list('link')
  return {
    config: {
      ExposedPorts: Object.fromEntries(ports.map((port) => [port, {}])),
      NetworkingConfig: { EndpointsConfig },
    },
    host: {
      NetworkMode: endpoints[0]?.network ?? 'default',
      PortBindings,
      PublishAllPorts: args.flag('publish-all'),
      ...(links.length > 0 && { Links: [...links] }),
    },
  }
}

/** Returns a warning if ports are published in a network mode that has none to publish. */
export function discardedPortsWarning(host: HostConfig): string | undefined {
  const { NetworkMode: mode = '', PortBindings: bindings = {} } = host
  const publishes = Object.keys(bindings).length > 0 || host.PublishAllPorts === true
  if (!publishes || !SHARED_MODE.test(mode)) return undefined
  return `Published ports are discarded when using ${mode} network mode`
}

function parseExpose(text: string): readonly string[] {
  if (/^\d+(?:-\d+)?(?:\/(?:tcp|udp|sctp))?$/i.test(text)) {
    return parsePortBindings(text).map(({ port }) => port)
  }
  throw invalidFlag('expose', text, 'must have the form PORT[-PORT][/PROTOCOL]')
}

function parseEndpoints(args: Arguments): readonly Endpoint[] {
  const [first = parseEndpoint('default'), ...others] = [
    ...args.list('network'),
    ...args.list('net'),
  ].map(parseEndpoint)
  const flagFields = Object.entries(FIRST_NETWORK_FLAGS).flatMap(([key, flag]) =>
    args.list(flag).map((value): Field => [key, value]),
  )
  const endpoints = [{ ...first, fields: [...first.fields, ...flagFields] }, ...others]
  for (const endpoint of endpoints) checkEndpoint(endpoint, endpoints)
  return endpoints
}

function parseEndpoint(text: string): Endpoint {
  const fields = (text.includes('=') ? text.split(',') : [`name=${text}`]).map(splitField)
  const [unknown] = fields.find(([key]) => key !== 'name' && !ENDPOINT_KEYS.includes(key)) ?? []
  if (unknown !== undefined) {
    const known = ['name', ...ENDPOINT_KEYS].join(', ')
    throw new CommandError(`invalid field "${unknown}" in --network: must be one of ${known}`)
  }
  const [, network = ''] = fields.findLast(([key]) => key === 'name') ?? []
  if (network === '') throw new CommandError(`--network ${text}: a network name is required`)
  return { network, fields: fields.filter(([key]) => key !== 'name') }
}

function splitField(text: string): Field {
  const [key = '', ...value] = text.split('=')
  return [key, value.join('=')]
}

function toEndpointSettings(fields: readonly Field[]): EndpointSettings {
  const all = (name: string): string[] =>
    fields.flatMap(([key, value]) => (key === name ? value : []))
  const last = (name: string): string | undefined => all(name).at(-1)
  const priority = last('gw-priority')
  if (priority !== undefined && !/^-?\d+$/.test(priority)) {
    throw invalidFlag('network', `gw-priority=${priority}`, 'must be an integer')
  }
  const addresses = withoutUndefined({
    IPv4Address: last('ip'),
    IPv6Address: last('ip6'),
    LinkLocalIPs: last('link-local-ip') === undefined ? undefined : all('link-local-ip'),
  })
  const options = all('driver-opt').map(splitField)
  return withoutUndefined({
    Aliases: all('alias'),
    IPAMConfig: Object.keys(addresses).length > 0 ? addresses : undefined,
    MacAddress: last('mac-address'),
    GwPriority: priority === undefined ? undefined : Number(priority),
    DriverOpts: options.length > 0 ? Object.fromEntries(options) : undefined,
  })
}

function checkEndpoint({ network, fields }: Endpoint, all: readonly Endpoint[]): void {
  if (all.filter((other) => other.network === network).length > 1) {
    throw new CommandError(`network "${network}" is specified multiple times`)
  }
  if (SHARED_MODE.test(network) && (all.length > 1 || fields.length > 0)) {
    throw new CommandError(
      `--network ${network} cannot be combined with other networks, aliases or addresses`,
    )
  }
}
