/** Formats a container's exposed and published ports. */
import type { ImageDetails } from '../../image/interfaces.ts'
import type { HostPortRequest } from '../../network/local/local-network.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'

type BindingJson = { readonly HostIp: string | undefined; readonly HostPort: string }

/** A port in `GET /containers/json`. Only published ports have an address and a public port. */
export interface PortJson {
  readonly IP?: string
  readonly PrivatePort: number
  readonly PublicPort?: number
  readonly Type: string
}

/**
 * Returns the ports of a running container, including those that are exposed but not published,
 * which reverse proxies read.
 */
export function portsOf(
  container: NodeContainer,
  image: ImageDetails | undefined,
): readonly PortJson[] {
  const { task, local } = container
  if (local === undefined ? isTerminal(task.status.state) : local.attachment === undefined)
    return []
  const published = publishedPorts(container)
  const publishedKeys = new Set(published.map(portKey))
  const unpublished = exposedPorts(container, image).filter((key) => !publishedKeys.has(key))
  return [
    ...published,
    ...unpublished.map((key) => {
      const [number = '', Type = ''] = key.split('/')
      return { PrivatePort: Number.parseInt(number, 10), Type }
    }),
  ]
}

/**
 * Returns a task's host-mode ports. Its ingress ports belong to its service. Subnets are left out,
 * because clients parse the host address as an IP address.
 */
export function taskBindings({ ports }: Task): readonly HostPortRequest[] {
  return ports
    .filter(({ publishMode }) => publishMode === 'host')
    .flatMap(({ targetPort: containerPort, publishedPort: hostPort, protocol, addresses = [''] }) =>
      addresses
        .filter((address) => !address.includes('/'))
        .map((hostAddress) => ({ containerPort, hostPort, protocol, hostAddress })),
    )
}

function publishedPorts({ task, local }: NodeContainer): readonly PortJson[] {
  const bindings = local === undefined ? taskBindings(task) : (local.attachment?.ports ?? [])
  return bindings.map((port) => ({
    IP: port.hostAddress || '0.0.0.0',
    PrivatePort: port.containerPort,
    PublicPort: port.hostPort,
    Type: port.protocol,
  }))
}

/** Returns the ports that the image and the container expose, in the form `80/tcp`. */
export function exposedPorts(
  container: NodeContainer,
  image: ImageDetails | undefined,
): readonly string[] {
  const { local } = container
  const ports =
    local === undefined
      ? [
          ...Object.keys(image?.config.ExposedPorts ?? {}),
          ...publishedPorts(container).map(portKey),
        ]
      : [...local.image.exposedPorts, ...Object.keys(local.asked.config['ExposedPorts'] ?? {})]
  return [...new Set(ports.map((port) => (port.includes('/') ? port : `${port}/tcp`)))]
}

/**
 * Builds `NetworkSettings.Ports`: the host bindings of each container port, or null if it has none.
 */
export function portMap(
  ports: readonly PortJson[],
): Readonly<Record<string, BindingJson[] | null>> {
  const map: Record<string, BindingJson[] | null> = {}
  for (const port of ports) {
    const key = portKey(port)
    const binding = { HostIp: port.IP, HostPort: String(port.PublicPort) }
    map[key] = port.PublicPort === undefined ? null : [...(map[key] ?? []), binding]
  }
  return map
}

/** Builds `HostConfig.PortBindings`: the requested bindings, grouped by container port. */
export function groupBindings(
  ports: readonly HostPortRequest[],
  formatHostPort: (port: HostPortRequest) => string,
): Readonly<Record<string, readonly BindingJson[]>> {
  const bindings: Record<string, BindingJson[]> = {}
  for (const port of ports) {
    const key = `${port.containerPort}/${port.protocol}`
    const binding = { HostIp: port.hostAddress, HostPort: formatHostPort(port) }
    bindings[key] = [...(bindings[key] ?? []), binding]
  }
  return bindings
}

function portKey({ PrivatePort, Type }: PortJson): string {
  return `${PrivatePort}/${Type}`
}
