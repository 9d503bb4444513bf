/** Derives the command and ports of a task's container from its image and its service. */
import type { ImageDetails } from '../../image/ports.ts'
import type { Task } from '../../store/tables/tasks.ts'

/** A port in `GET /containers/json`. Only published ports have an address and a public port. */
interface PortJson {
  readonly IP?: string
  readonly PrivatePort: number
  readonly PublicPort?: number
  readonly Type: string
}

/** Returns the entrypoint and arguments. Overriding the entrypoint drops the image's arguments. */
export function entrypointAndCmd(
  task: Task,
  image: ImageDetails | undefined,
): { readonly Entrypoint: readonly string[] | null; readonly Cmd: readonly string[] | null } {
  const { Command: command = [], Args: args = [] } = task.spec.ContainerSpec
  const { Entrypoint = null, Cmd = null } =
    command.length > 0 ? { Entrypoint: command } : (image?.config ?? {})
  return { Entrypoint, Cmd: args.length > 0 ? args : Cmd }
}

/** Returns the full command line. */
export function commandOf(task: Task, image: ImageDetails | undefined): readonly string[] {
  const { Entrypoint: entrypoint, Cmd: args } = entrypointAndCmd(task, image)
  return [...(entrypoint ?? []), ...(args ?? [])]
}

/**
 * Returns exposed ports and those published in `host` mode. Ingress ports belong to the service.
 */
export function portsOf(task: Task, image: ImageDetails | undefined): readonly PortJson[] {
  const published = task.ports
    .filter(({ publishMode }) => publishMode === 'host')
    .map(({ targetPort: PrivatePort, publishedPort: PublicPort, protocol: Type }) => {
      return { IP: '0.0.0.0', PrivatePort, PublicPort, Type }
    })
  return withExposed(published, Object.keys(image?.config.ExposedPorts ?? {}))
}

/**
 * Adds the `exposed` ports (`80`, `53/udp`) that are not published. Reverse proxies read these
 * entries.
 */
export function withExposed(
  published: readonly PortJson[],
  exposed: readonly string[],
): readonly PortJson[] {
  const ports = [...published]
  for (const text of exposed) {
    const [number = '', Type = 'tcp'] = text.split('/')
    const port = { PrivatePort: Number.parseInt(number, 10), Type }
    if (!ports.some((other) => portKey(other) === portKey(port))) ports.push(port)
  }
  return ports
}

/**
 * Builds `NetworkSettings.Ports`: the host bindings of each container port, or null if it has none.
 */
export function portMap(ports: readonly PortJson[]): Readonly<Record<string, object[] | null>> {
  const map: Record<string, object[] | null> = {}
  for (const port of ports) {
    const key = portKey(port)
    const binding = { HostIp: port.IP, HostPort: String(port.PublicPort) }
    map[key] = port.PublicPort === undefined ? null : [...(map[key] ?? []), binding]
  }
  return map
}

function portKey({ PrivatePort, Type }: PortJson): string {
  return `${PrivatePort}/${Type}`
}
