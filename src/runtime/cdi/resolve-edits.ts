/** Converts the edits of CDI devices to their OCI form, and checks them against the host. */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { FULL_ACCESS } from '../../store/specs/device-options.ts'
import { findDevices } from '../oci/devices.ts'
import type { OciMount } from '../shared/mounts.ts'
import type { CdiNode, DeviceEdits } from './device-edits.ts'
import type { ContainerEdits } from './spec-file.ts'

/** Returns the reason if the host lacks something, as it does after an upgrade of the driver. */
export async function resolveEdits(all: readonly ContainerEdits[]): Promise<DeviceEdits | string> {
  const nodes = new Map<string, CdiNode>()
  for (const edit of all.flatMap(({ deviceNodes }) => deviceNodes)) {
    const node = await resolveNode(edit)
    if (typeof node === 'string') return node
    nodes.set(node.path, node)
  }
  const mounts = all.flatMap((edits) => edits.mounts).map(toMount)
  const needed = mounts.filter(({ type }) => type === 'bind').map(({ source }) => source)
  const hooks: Record<string, object[]> = {}
  for (const { hookName, ...hook } of all.flatMap((edits) => edits.hooks)) {
    hooks[hookName] = [...(hooks[hookName] ?? []), hook]
    // Only this hook's program is in the container.
    if (hookName !== 'startContainer') needed.push(hook.path)
  }
  const missing = needed.find((path) => !existsSync(path))
  if (missing !== undefined) return `${missing} does not exist`
  return {
    env: all.flatMap(({ env }) => env),
    // CDI ignores the root group.
    groups: all.flatMap(({ additionalGids }) => additionalGids).filter((gid) => gid !== 0),
    nodes: [...nodes.values()],
    mounts: [...new Map(mounts.map((mount) => [mount.destination, mount])).values()],
    hooks,
  }
}

/** The host's node provides the device number, unless the file has both a type and a number. */
async function resolveNode(edit: ContainerEdits['deviceNodes'][number]): Promise<CdiNode | string> {
  const { path, hostPath = path, type, major, minor = 0, permissions, uid, gid } = edit
  const access = permissions === 'none' ? '' : permissions || FULL_ACCESS
  const found = await findDevices({ source: hostPath, target: path, access })
  const host =
    typeof found === 'string' ? undefined : found.find(({ source }) => source === hostPath)
  const fileMode = (edit.fileMode ?? host?.node.fileMode ?? 0o666) & 0o777
  const settings = { path: resolve(path), hostPath, access, fileMode, uid, gid }
  if (type !== undefined && major)
    return { ...settings, type: type === 'b' ? 'b' : 'c', major, minor }
  return host === undefined ? `there is no device at ${hostPath}` : { ...host.node, ...settings }
}

function toMount(edit: ContainerEdits['mounts'][number]): OciMount {
  const { hostPath: source, containerPath, options } = edit
  const hasBindOption = options.includes('bind') || options.includes('rbind')
  const type = hasBindOption ? 'bind' : edit.type || 'bind'
  const implied = type === 'bind' && !hasBindOption ? ['bind'] : []
  return { destination: resolve(containerPath), type, source, options: [...implied, ...options] }
}
