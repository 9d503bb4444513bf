/** Formats a container's mounts, for `inspect` and the container list. */
import { join } from 'node:path'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { ApiComponents } from '../components.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'

interface MountJson {
  readonly Type: MountSpec['Type']
  readonly Name?: string
  readonly Driver?: string
  readonly Source: string
  readonly Destination: string
  readonly Mode: string
  readonly RW: boolean
  readonly Propagation: string
}

/** Docker reports this mode for named volumes, whose SELinux label all containers share. */
const VOLUME_MODE = 'z'

export function mountsJson(components: ApiComponents, container: NodeContainer): MountJson[] {
  const host = container.local?.asked.hostConfig ?? {}
  // As in Docker, the mounts of `--tmpfs` appear only in the host config.
  const omitted = Object.keys(host['Tmpfs'] ?? {})
  const listed = components.inspector
    .mounts(container)
    .filter(({ Target }) => !omitted.includes(Target))
  return listed.map((mount) => {
    const { Type, Source = '', Target, ReadOnly, BindOptions: bind } = mount
    const volumeDirectory = Source && join(components.dataDirectory, 'volumes', Source)
    return {
      Type,
      ...(Type === 'volume' && { Name: Source, Driver: 'local' }),
      Source: Type === 'volume' ? volumeDirectory : Source,
      Destination: Target,
      Mode: modeOf(container, mount),
      RW: ReadOnly !== true,
      Propagation: Type === 'bind' ? (bind?.Propagation ?? 'rprivate') : '',
    }
  })
}

/** Returns the options after the second colon of `--volume`, or else Docker's default. */
function modeOf({ local }: NodeContainer, { Type, Target }: MountSpec): string {
  const fallback = Type === 'volume' ? VOLUME_MODE : ''
  if (local === undefined) return fallback
  const { Binds: binds, Mounts: mounts } = local.asked.hostConfig as {
    readonly Binds?: readonly string[]
    readonly Mounts?: readonly MountSpec[]
  }
  const parts = binds?.map((text) => text.split(':')).find(([, target]) => target === Target)
  if (parts !== undefined) return parts[2] ?? fallback
  return mounts?.some((mount) => mount.Target === Target) === true ? fallback : ''
}
