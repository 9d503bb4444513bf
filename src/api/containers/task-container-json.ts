/** What a task's container has from its image and its service together: program and ports. */
import type { ImageDetails } from '../../image/ports.ts'
import type { Task } from '../../store/tables/tasks.ts'

/** A port as `GET /containers/json` has it; the address and the public port if it is published. */
interface PortJson {
  readonly IP?: string
  readonly PrivatePort: number
  readonly PublicPort?: number
  readonly Type: string
}

/** Entry point and arguments; a service's own entry point drops the image's arguments. */
export function programOf(
  task: Task,
  image: ImageDetails | undefined,
): { readonly Entrypoint: readonly string[] | null; readonly Cmd: readonly string[] | null } {
  const { Command: command = [], Args: args = [] } = task.spec.ContainerSpec
  const { Entrypoint = null, Cmd = null } =
    command.length > 0 ? { Entrypoint: command } : (image?.config ?? {})
  return { Entrypoint, Cmd: args.length > 0 ? args : Cmd }
}

/** The program with its arguments. */
export function commandOf(task: Task, image: ImageDetails | undefined): readonly string[] {
  const { Entrypoint: entrypoint, Cmd: args } = programOf(task, image)
  return [...(entrypoint ?? []), ...(args ?? [])]
}

/** Ports published in mode `host`, and exposed ones. Those of the ingress are the service's. */
export function portsOf(task: Task, image: ImageDetails | undefined): readonly PortJson[] {
  const published = task.ports
    .filter(({ publishMode }) => publishMode === 'host')
    .map(({ targetPort: PrivatePort, publishedPort: PublicPort, protocol: Type }) => {
      return { IP: '0.0.0.0', PrivatePort, PublicPort, Type }
    })
  return withExposed(published, Object.keys(image?.config.ExposedPorts ?? {}))
}

/** Adds the `exposed` ports (`80`, `53/udp`) that are not published; proxies look for these. */
export function withExposed(
  published: readonly PortJson[],
  exposed: readonly string[],
): readonly PortJson[] {
  const ports = [...published]
  for (const text of exposed) {
    const [number = '', Type = 'tcp'] = text.split('/')
    const port = { PrivatePort: Number.parseInt(number, 10), Type }
    if (!ports.some((one) => keyOf(one) === keyOf(port))) ports.push(port)
  }
  return ports
}

/** `NetworkSettings.Ports`: the host's ports by the container's, null where there are none. */
export function portMap(ports: readonly PortJson[]): Readonly<Record<string, object[] | null>> {
  const map: Record<string, object[] | null> = {}
  for (const port of ports) {
    const key = keyOf(port)
    const binding = { HostIp: port.IP, HostPort: String(port.PublicPort) }
    map[key] = port.PublicPort === undefined ? null : [...(map[key] ?? []), binding]
  }
  return map
}

function keyOf({ PrivatePort, Type }: PortJson): string {
  return `${PrivatePort}/${Type}`
}
