/** Translates the anonymous volumes, `volumes_from`, `tmpfs` and `shm_size` of a project. */
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { mountOptionProblem, parseTmpfsMount } from '../../store/specs/mount-options.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Stack } from '../schema.ts'
import type { Mount } from '../short-forms.ts'
import { mapValues } from '../specs/resolve-content.ts'
import type { ComposeService, ComposeServices, Report } from './settings.ts'
import { ownValue } from '../../base/reserved-key.ts'

export function translateVolumes(
  written: ComposeServices,
  declared: Stack['volumes'],
  report: Report,
): Pick<Stack, 'services' | 'volumes'> {
  const volumes = { ...declared }
  // Compose keeps an anonymous volume for the next container, but a swarm deletes it with its task.
  const named = mapValues(written, (service, name): ComposeService => {
    const mounts = (service.volumes ?? []).map((mount) => {
      if ((mount.type ?? 'volume') !== 'volume' || mount.source) return mount
      // The daemon gives each of several replicas a volume of its own, and the first this one.
      if ((service.deploy?.replicas ?? service.scale ?? 1) > 1) return mount
      const source = `${name}-${hash('sha256', targetOf(mount)).slice(0, 8)}-1`
      volumes[source] = {}
      return { ...mount, source }
    })
    return { ...service, volumes: mounts }
  })
  const services = mapValues(named, (service, name) => {
    checkMounts(named, name, report)
    const mounts = mountsOf(named, name)
    return { ...service, volumes: mounts, tmpfs: tmpfsEntries(service, mounts) }
  })
  return { services, volumes }
}

/** Converts an entry of `tmpfs`, such as `/run:size=8m,exec`. */
export function tmpfsMount(entry: string): MountSpec {
  const [target = '', ...options] = entry.split(':')
  return parseTmpfsMount(target, options.join(':'))
}

function targetOf({ target = '' }: Mount): string {
  return posix.resolve('/', target)
}

function checkMounts(services: ComposeServices, name: string, report: Report): void {
  const { tmpfs = [], volumes_from: sources = [] } = services[name] ?? {}
  for (const [index, entry] of tmpfs.entries()) {
    const problem = mountOptionProblem(tmpfsMount(entry))
    if (problem !== undefined) report.refuse(['services', name, 'tmpfs', index], problem)
  }
  for (const [index, entry] of sources.entries()) {
    if (entry.startsWith('container:')) continue
    const path = ['services', name, 'volumes_from', index]
    const other = entry.replace(/:r[ow]$/, '')
    if (ownValue(services, other) === undefined) {
      report.refuse(path, `there is no service "${other}" in this stack`)
    } else if (mountsOf(services, other).length === 0) {
      report.refuse(
        path,
        `an image's volumes are not shared; list them in the "volumes" of ${other}`,
      )
    }
  }
}

/** Includes the mounts from `volumes_from`. A cycle is reported later, as one of dependencies. */
function mountsOf(
  services: ComposeServices,
  name: string,
  visited: readonly string[] = [],
): Mount[] {
  if (visited.includes(name)) return []
  const { volumes: own = [], volumes_from: sources = [] } = services[name] ?? {}
  const inherited = new Map<string, Mount>()
  for (const entry of sources) {
    const [other = '', mode] = entry.split(':')
    for (const mount of mountsOf(services, other, [...visited, name])) {
      if (mount.type === 'tmpfs') continue
      inherited.set(targetOf(mount), mode === 'ro' ? { ...mount, read_only: true } : mount)
    }
  }
  for (const mount of own) inherited.delete(targetOf(mount))
  return [...own, ...inherited.values()]
}

/** The last entry for a path wins. `shm_size` applies unless /dev/shm comes from elsewhere. */
function tmpfsEntries(service: ComposeService, mounts: readonly Mount[]): string[] {
  const { tmpfs = [], shm_size: size = 0, ipc } = service
  const isReplaced =
    ipc === 'host' || mounts.some((mount) => /^\/dev(?:\/shm)?$/.test(targetOf(mount)))
  const entries = [...(size === 0 || isReplaced ? [] : [`/dev/shm:size=${size}`]), ...tmpfs]
  return [...new Map(entries.map((entry) => [tmpfsMount(entry).Target, entry])).values()]
}
