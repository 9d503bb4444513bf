/** Translates the networks of a Compose project, and the names that services have on them. */
import { parseHostAddress } from '../../store/specs/published-addresses.ts'
import type { Path } from '../errors.ts'
import type { Network, Stack } from '../schema.ts'
import type { Port } from '../short-forms.ts'
import { networkNames } from '../specs/object-specs.ts'
import { mapValues } from '../specs/resolve-content.ts'
import type { ComposeService, ComposeServices, Report } from './settings.ts'
import { ownValue } from '../../base/reserved-key.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import {
  OTHER_CONTAINER,
  SINGLE_NODE_KEY,
  bridgedNetworks,
  wantsSingleNode,
  withBridges,
} from './single-host.ts'

/** Stands in for Docker's default bridge, which is separate from the project's default network. */
const DEFAULT_BRIDGE = 'default-bridge'

const OVERLAY_OPTION = /^(?:encrypted|com\.docker\.network\.driver\.mtu)=/
const IPV6_OPTION = 'com.docker.network.enable_ipv6'

/** Bridge options that ask for what an overlay does anyway. */
const IMPLIED_OPTIONS = [
  /\.enable_(?:icc|ip_masquerade)=(?:true|1)$/,
  /\.(?:host_binding_ipv4=0\.0\.0\.0|default_bridge=false|gateway_mode_ipv[46]=nat)$/,
]

export function translateNetworks(
  written: ComposeServices,
  stack: Stack,
  report: Report,
): { readonly services: ComposeServices; readonly networks: Stack['networks'] } {
  const used = new Set(Object.values(written).flatMap((service) => networkNames(service.networks)))
  const bridged = bridgedNetworks(stack, [...used])
  const networks = mapValues(stack.networks, ({ ipam, ...rest }, key) => {
    const network = ipam === undefined || bridged.has(key) ? rest : { ...rest, ipam }
    return used.has(key) ? asOverlay(network, ['networks', key], report) : network
  })
  const attached = mapValues(written, (service, name): ComposeService => {
    const { network_mode: mode } = service
    const ports = distinctPorts(service)
    if (mode === undefined) return { ...service, ports }
    if (Object.keys(service.networks ?? {}).length > 0) {
      report.refuse(['services', name, 'network_mode'], 'conflicts with "networks"; remove one')
    }
    const isBridge = mode === 'bridge' || mode === 'default'
    const isJoined = OTHER_CONTAINER.test(mode)
    const network = isJoined ? 'none' : mode
    const key = isBridge ? DEFAULT_BRIDGE : `network_mode.${network}`
    networks[key] ??= isBridge ? {} : { external: true, name: network }
    if (isJoined && ports.length > 0) {
      const advice = `move them to ${mode.replace(':', ' ')}, whose network this service uses`
      report.refuse(['services', name, 'ports'], `conflicts with "network_mode"; ${advice}`)
    } else if (!hasOwnAddress(service) && ports.length > 0) {
      report.notice(['services', name, 'ports'], `ignored with network_mode ${mode}, as in Compose`)
    }
    return { ...service, networks: { [key]: null }, ports: hasOwnAddress(service) ? ports : [] }
  })
  if (!wantsSingleNode(stack)) noticeHostServices(attached, report)
  const aliases = collectAliases(attached, report)
  const services = mapValues(attached, (service, name) =>
    hasOwnAddress(service) ? withOwnName(withAliases(service, name, aliases), name) : service,
  )
  return withBridges({ services, networks }, bridged, report)
}

/** Compose files list `0.0.0.0` and `[::]` separately, but in a swarm either one means both. */
function distinctPorts({ ports = [] }: ComposeService): Port[] {
  const entries = ports.map((port) => {
    const { host_ip: text = '', published, target, protocol = 'tcp' } = port
    return [JSON.stringify([parseHostAddress(text), published, target, protocol]), port] as const
  })
  return [...new Map(entries).values()]
}

function hasOwnAddress({ network_mode: mode }: ComposeService): boolean {
  return mode !== 'host' && mode !== 'none' && !OTHER_CONTAINER.test(mode ?? '')
}

/** A bridge connects all of a project's containers, which takes an overlay on several nodes. */
function asOverlay(network: Network, path: Path, report: Report): Network {
  const { driver, driver_opts: options = {}, ipam, ...rest } = network
  if (network.external === true || (driver || 'bridge') !== 'bridge') return network
  if ((ipam?.config ?? []).length > 0) {
    report.notice(
      [...path, 'ipam'],
      "ignored; containers get addresses from the swarm's address pool, so update any setting " +
        `that names this subnet, such as a list of trusted proxies, or set "${SINGLE_NODE_KEY}: true"`,
    )
  }
  const kept: Record<string, string> = {}
  for (const [name, value] of Object.entries(options)) {
    const [option, optionPath] = [`${name}=${value}`, [...path, 'driver_opts', name]]
    if (OVERLAY_OPTION.test(option)) kept[name] = value
    else if (name.endsWith('.bridge.name')) {
      report.notice(optionPath, 'ignored; the network has no device of its own on the nodes')
    } else if (name !== IPV6_OPTION && !IMPLIED_OPTIONS.some((form) => form.test(option))) {
      report.refuse(
        optionPath,
        'a network that spans nodes does not have this option; to restrict traffic, use ' +
          '"internal: true", separate networks or an address in "ports"',
      )
    }
  }
  return {
    ...(options[IPV6_OPTION] === 'true' && { enable_ipv6: true }),
    ...rest,
    ...(Object.keys(kept).length > 0 && { driver_opts: kept }),
  }
}

/** A service on the host's network is local only to the services on its own node. */
function noticeHostServices(services: ComposeServices, report: Report): void {
  const callers = Object.entries(services).filter(
    ([, { network_mode: mode, extra_hosts: hosts = [] }]) =>
      mode === 'host' || hosts.some((entry) => entry.endsWith(':host-gateway')),
  )
  for (const [name, { network_mode: mode, deploy = {} }] of callers) {
    const others = callers.flatMap(([other]) => (other === name ? [] : other))
    const isPlaced = deploy.mode === 'global' || deploy.placement?.constraints !== undefined
    if (mode !== 'host' || others.length === 0 || isPlaced) continue
    report.notice(
      ['services', name, 'network_mode'],
      `${others.join(', ')} can reach this service at localhost or host-gateway only from the ` +
        'same node; ' +
        `if that is needed, set "${SINGLE_NODE_KEY}: true" at the top of the file`,
    )
  }
}

interface Alias {
  readonly network: string
  readonly name: string
  readonly service: string
}

/** Returns every name that a service has on a network, including its own. */
function collectAliases(services: ComposeServices, report: Report): Alias[] {
  const aliases = Object.entries(services).flatMap(([service, { networks, container_name }]) =>
    networkNames(networks).flatMap((network) =>
      [...(networks?.[network]?.aliases ?? []), service, container_name || service].map((name) => ({
        network,
        name,
        service,
      })),
    ),
  )
  for (const [caller, { links = [], networks }] of Object.entries(services)) {
    for (const [index, link] of links.entries()) {
      const [service = '', name = service] = link.split(':')
      const path = ['services', caller, 'links', index]
      const target = ownValue(services, service)
      if (target === undefined)
        report.refuse(path, `there is no service "${service}" in this stack`)
      if (target === undefined || name === service) continue
      const shared = networkNames(target.networks).filter((key) =>
        networkNames(networks).includes(key),
      )
      const rival = aliases.find(
        (alias) =>
          alias.name === name && alias.service !== service && shared.includes(alias.network),
      )
      if (rival !== undefined) {
        const problem = `"${name}" already means ${rival.service} on the network ${rival.network}`
        report.refuse(path, `${problem}; use another alias or separate networks`)
      }
      aliases.push(...shared.map((network) => ({ network, name, service })))
    }
  }
  return aliases
}

function withAliases(service: ComposeService, name: string, all: readonly Alias[]): ComposeService {
  const own = all.filter((alias) => alias.service === name && alias.name !== name)
  const entries = networkNames(service.networks).map((network) => {
    const names = own.flatMap((alias) => (alias.network === network ? alias.name : []))
    const { ipv4_address, ipv6_address } = service.networks?.[network] ?? {}
    const fixed = withoutUndefined({ ipv4_address, ipv6_address })
    return [network, { aliases: Array.from(new Set(names)), ...fixed }] as const
  })
  return { ...service, networks: Object.fromEntries(entries) }
}

/**
 * In Compose, a container's own name resolves to its address. A virtual IP cannot be listened on,
 * and does not answer until the health check has passed. A service that addresses itself by name
 * therefore gets that name as its hostname, which /etc/hosts resolves.
 */
function withOwnName(service: ComposeService, name: string): ComposeService {
  const { healthcheck, command = [], environment = {}, container_name: alias = name } = service
  const settings = [...command, ...Object.values(environment)].join(' ')
  const hosts = new Set([
    ...(healthcheck?.test ?? []).join(' ').split(/[^\w.-]/),
    ...settings.split(/[^\w.:-]/).map((word) => /^([\w.-]+):\d+$/.exec(word)?.[1]),
  ])
  const hostname = service.hostname || [name, alias].find((candidate) => hosts.has(candidate))
  return hostname ? { ...service, hostname } : service
}
