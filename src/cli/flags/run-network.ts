/** Converts the port and network flags of `skein run` to fields of the create request. */
import type { ContainerBody, HostConfig } from '../../api/containers/schemas/container-body.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'
import { invalidFlag } from './container-flags.ts'
import { parseNetworkAttachment } from './network-attachment.ts'
import { parsePortBindings } from './publish.ts'

/** Network modes in which a container has no interface of its own. */
const SHARED_MODE = /^(?:host|none|container:.*)$/

interface NetworkFields {
  readonly config: Pick<ContainerBody, 'ExposedPorts' | 'NetworkingConfig'>
  readonly host: Pick<HostConfig, 'NetworkMode' | 'PortBindings' | 'PublishAllPorts'>
}

interface Endpoint {
  readonly network: string
  readonly aliases: readonly string[]
  readonly address: string | undefined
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
    endpoints.map(({ network, aliases, address }) => {
      const IPAMConfig = address === undefined ? undefined : { IPv4Address: address }
      return [network, { Aliases: [...aliases], ...withoutUndefined({ IPAMConfig }) }]
    }),
  )
  return {
    config: {
      ExposedPorts: Object.fromEntries(ports.map((port) => [port, {}])),
      NetworkingConfig: { EndpointsConfig },
    },
    host: {
      NetworkMode: endpoints[0]?.network ?? 'default',
      PortBindings,
      PublishAllPorts: args.flag('publish-all'),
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

/** `--network-alias` and `--ip` apply to the first network. */
function parseEndpoints(args: Arguments): readonly Endpoint[] {
  const [first = parseEndpoint('default'), ...others] = [
    ...args.list('network'),
    ...args.list('net'),
  ].map(parseEndpoint)
  const aliases = [...first.aliases, ...args.list('network-alias')]
  const endpoints = [{ ...first, aliases, address: args.text('ip') ?? first.address }, ...others]
  for (const endpoint of endpoints) checkEndpoint(endpoint, endpoints)
  return endpoints
}

function parseEndpoint(text: string): Endpoint {
  const fields = text.split(',')
  const { Target, Aliases = [] } = parseNetworkAttachment(
    fields.filter((field) => !field.startsWith('ip=')).join(','),
  )
  const address = fields.findLast((field) => field.startsWith('ip='))?.slice('ip='.length)
  return { network: Target, aliases: Aliases, address }
}

function checkEndpoint({ network, aliases, address }: Endpoint, all: readonly Endpoint[]): void {
  if (all.filter((other) => other.network === network).length > 1) {
    throw new CommandError(`network "${network}" is specified multiple times`)
  }
  if (
    SHARED_MODE.test(network) &&
    (all.length > 1 || aliases.length > 0 || address !== undefined)
  ) {
    throw new CommandError(
      `--network ${network} cannot be combined with other networks, aliases or addresses`,
    )
  }
}
