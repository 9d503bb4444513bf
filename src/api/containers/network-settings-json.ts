/** Builds a container's `NetworkSettings`: its network namespace, ports and endpoints. */
import { createHash } from 'node:crypto'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Endpoint, EndpointRequest } from '../../network/local/local-network.ts'
import type { StandaloneContainerState } from '../../runtime/standalone-container.ts'
import { isOnHostNetwork, isTerminal } from '../../store/tables/tasks.ts'
import { compareVersions } from '../../http/version.ts'
import { deriveEndpointId } from '../networks/local-network-json.ts'
import type { ApiComponents } from '../components.ts'
import { taskNetworks } from '../services/task-json.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { portMap, type PortJson } from './port-json.ts'
import { DEVICE_OPTION } from './schemas/container-network.ts'

/** An endpoint that is not connected. */
const EMPTY_ENDPOINT = {
  IPAMConfig: null as object | null,
  Links: null as readonly string[] | null,
  Aliases: null as readonly string[] | null,
  MacAddress: '',
  DriverOpts: null as object | null,
  GwPriority: 0,
  NetworkID: '',
  EndpointID: '',
  Gateway: '',
  IPAddress: '',
  IPPrefixLen: 0,
  IPv6Gateway: '',
  GlobalIPv6Address: '',
  GlobalIPv6PrefixLen: 0,
  DNSNames: null as readonly string[] | null,
}

type EndpointJson = typeof EMPTY_ENDPOINT
type Endpoints = Readonly<Record<string, EndpointJson>>

interface SettingsJson extends Partial<EndpointJson> {
  readonly Bridge: string
  readonly SandboxID: string
  readonly SandboxKey: string
  readonly Ports: ReturnType<typeof portMap>
  readonly HairpinMode: boolean
  readonly LinkLocalIPv6Address: string
  readonly LinkLocalIPv6PrefixLen: number
  readonly SecondaryIPAddresses: null
  readonly SecondaryIPv6Addresses: null
  readonly Networks: Endpoints
}

interface SettingsContext {
  readonly ports: readonly PortJson[]
  readonly namespace: string | undefined
  readonly hostname: string
  readonly apiVersion: string
}

export function networkSettingsJson(
  components: ApiComponents,
  container: NodeContainer,
  { ports, namespace, hostname, apiVersion }: SettingsContext,
): SettingsJson {
  const current = networksJson(components, container)
  const isLegacy = compareVersions(apiVersion, '1.45') < 0
  const networks = isLegacy
    ? withLegacyAliases(current, [container.id.slice(0, 12), hostname])
    : current
  // Docker fills in these older fields only for the default bridge network. Scripts read them
  // regardless, so they describe the first network of a standalone container.
  const [first = EMPTY_ENDPOINT] = container.local === undefined ? [] : Object.values(networks)
  const { EndpointID, Gateway, IPAddress, IPPrefixLen, MacAddress } = first
  const { IPv6Gateway, GlobalIPv6Address, GlobalIPv6PrefixLen } = first
  return {
    Bridge: '',
    SandboxID: namespace === undefined ? '' : sandboxId(container),
    SandboxKey: namespace ?? '',
    Ports: portMap(ports),
    HairpinMode: false,
    LinkLocalIPv6Address: '',
    LinkLocalIPv6PrefixLen: 0,
    SecondaryIPAddresses: null,
    SecondaryIPv6Addresses: null,
    EndpointID,
    Gateway,
    GlobalIPv6Address,
    GlobalIPv6PrefixLen,
    IPAddress,
    IPPrefixLen,
    IPv6Gateway,
    MacAddress,
    Networks: networks,
  }
}

/** Before API 1.45, the short ID and the hostname were aliases on every network with DNS. */
function withLegacyAliases(networks: Endpoints, names: readonly string[]): Endpoints {
  const entries = Object.entries(networks).map(([network, endpoint]) => {
    const Aliases = [...new Set([...(endpoint.Aliases ?? []), ...names])]
    return [network, endpoint.DNSNames === null ? endpoint : { ...endpoint, Aliases }] as const
  })
  return Object.fromEntries(entries)
}

/** Each run of a container has a new network namespace, and so a new ID. */
function sandboxId({ id, task }: NodeContainer): string {
  return createHash('sha256').update(`${id} ${task.status.container?.pid}`).digest('hex')
}

/** Returns the networks that the container is on, or will join when it starts, keyed by name. */
export function networksJson(components: ApiComponents, container: NodeContainer): Endpoints {
  const { local } = container
  return local === undefined
    ? taskEndpoints(components, container)
    : standaloneEndpoints(container, local)
}

function standaloneEndpoints(container: NodeContainer, local: StandaloneContainerState): Endpoints {
  const { network, attachment, networkNames, status } = local
  if (network.type === 'container') return {}
  if (network.type !== 'networks') {
    return predefinedEndpoint(container, network.type, status === 'running')
  }
  return Object.fromEntries(
    network.endpoints.map((requested) => {
      const name = networkNames[requested.network] ?? requested.network
      const found = attachment?.endpoints.find((endpoint) => endpoint.network === requested.network)
      const json = {
        ...EMPTY_ENDPOINT,
        ...requestedFields(requested),
        ...(found && connectedFields(container, found)),
        // The links of the default network are listed in `HostConfig`.
        Links: name === 'bridge' ? null : linksJson(requested),
        // Containers on the default network cannot look each other up.
        DNSNames: name === 'bridge' ? null : dnsNames(container, requested.aliases),
      }
      return [name, json]
    }),
  )
}

function linksJson({ links }: EndpointRequest): readonly string[] | null {
  return links?.map(({ name, alias }) => `${name}:${alias}`) ?? null
}

function requestedFields(request: EndpointRequest): Partial<EndpointJson> {
  const { network, aliases, device } = request
  const addresses = withoutUndefined({
    IPv4Address: request.address,
    IPv6Address: request.ipv6Address,
    LinkLocalIPs: request.linkLocalAddresses,
  })
  return {
    NetworkID: network,
    IPAMConfig: Object.keys(addresses).length === 0 ? null : addresses,
    MacAddress: request.mac ?? '',
    DriverOpts: device === undefined ? null : { [DEVICE_OPTION]: device },
    GwPriority: request.gatewayPriority ?? 0,
    Aliases: aliases === undefined || aliases.length === 0 ? null : aliases,
  }
}

function connectedFields({ id }: NodeContainer, endpoint: Endpoint): Partial<EndpointJson> {
  return {
    EndpointID: deriveEndpointId(id, endpoint.network),
    Gateway: endpoint.gateway,
    IPAddress: endpoint.address,
    IPPrefixLen: endpoint.prefixLength,
    IPv6Gateway: endpoint.ipv6?.gateway ?? '',
    GlobalIPv6Address: endpoint.ipv6?.address ?? '',
    GlobalIPv6PrefixLen: endpoint.ipv6?.prefixLength ?? 0,
    MacAddress: endpoint.mac,
  }
}

/** The networks `host` and `none` have their names as IDs. */
function predefinedEndpoint({ id }: NodeContainer, name: string, isRunning: boolean): Endpoints {
  const EndpointID = isRunning ? deriveEndpointId(id, name) : ''
  return { [name]: { ...EMPTY_ENDPOINT, NetworkID: name, EndpointID } }
}

/** An exited task is not on any network. */
export function taskEndpoints(components: ApiComponents, container: NodeContainer): Endpoints {
  const { task } = container
  const store = components.context()?.store
  if (store === undefined || isTerminal(task.status.state)) return {}
  if (isOnHostNetwork(task)) return predefinedEndpoint(container, 'host', true)
  return Object.fromEntries(
    taskNetworks(task, store).map(({ id, name, driver, addresses }) => {
      const [ipv4 = '', ipv4Bits = '0'] = addresses[0]?.split('/') ?? []
      const [ipv6 = '', ipv6Bits = '0'] = addresses[1]?.split('/') ?? []
      const endpoint = {
        ...EMPTY_ENDPOINT,
        IPAMConfig: { IPv4Address: ipv4 },
        NetworkID: id,
        EndpointID: deriveEndpointId(container.id, id),
        MacAddress: components.inspector.macAddress(task, { driver, addresses }) ?? '',
        IPAddress: ipv4,
        IPPrefixLen: Number(ipv4Bits),
        GlobalIPv6Address: ipv6,
        GlobalIPv6PrefixLen: Number(ipv6Bits),
        DNSNames: dnsNames(container),
      }
      return [name, endpoint]
    }),
  )
}

function dnsNames({ id, name }: NodeContainer, aliases: readonly string[] = []): string[] {
  return [...new Set([name, ...aliases, id.slice(0, 12)])]
}
