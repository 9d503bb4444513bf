/**
 * Writes the files that are bind-mounted into a container from its task directory: hosts,
 * resolv.conf and hostname. Values that would span lines are omitted
 * (`store/specs/name-settings.ts`).
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  domainNameOf,
  isOneLine,
  ownHostNames,
  safeHostname,
} from '../../store/specs/name-settings.ts'
import { allFinished } from '../../base/all-finished.ts'
import { readTextFile } from '../../base/json-file.ts'
import type { TaskPlan } from '../executor.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'
import type { OciMount } from '../shared/mounts.ts'
import { RESOLVER_FILE, writeResolverFile, type ResolverSettings } from '../shared/resolver-file.ts'

const LOCAL_HOSTS = `127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::\tip6-localnet
ff00::\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
`

/** Writes the files and returns their mounts. */
export async function writeContainerFiles(plan: TaskPlan): Promise<OciMount[]> {
  const { directory } = plan
  await allFinished([
    writeFile(join(directory, 'hosts'), await buildHostsFile(plan), { mode: 0o644 }),
    writeFile(join(directory, 'hostname'), `${safeHostname(plan.hostname)}\n`, { mode: 0o644 }),
    writeResolverFile(directory, resolverSettings(plan)),
  ])
  return ['hosts', 'hostname', 'resolv.conf'].map((name) => ({
    destination: `/etc/${name}`,
    type: 'bind',
    source: join(directory, name),
    options: ['rbind', 'rprivate'],
  }))
}

/** A container on another container's network treats that container as the host. */
function resolverSettings({ task, joinedNetwork, networking }: TaskPlan): ResolverSettings {
  const dns = task.spec.ContainerSpec.DNSConfig ?? {}
  const source = joinedNetwork?.resolverPath ?? RESOLVER_FILE
  if (joinedNetwork !== undefined || isOnHostNetwork(task)) return { source, dns }
  const servers = networking?.nameservers.length === 0 ? 'source' : networking?.nameservers
  return { source, dns, servers: servers ?? [] }
}

/** Builds the hosts file. On a shared network, it includes the entries of the network's owner. */
async function buildHostsFile(plan: TaskPlan): Promise<string> {
  const hosts = plan.task.spec.ContainerSpec.Hosts ?? []
  const extra = hosts.filter(isOneLine).map((line) => formatExtraHost(line, hostGateway(plan)))
  const shared = isOnHostNetwork(plan.task)
    ? await readTextFile('/etc/hosts')
    : plan.joinedNetwork?.hosts
  return [(shared ?? LOCAL_HOSTS).trimEnd(), '\n', formatOwnHost(plan), ...extra].join('')
}

/** A container without an address needs an entry only so that its domain name can be looked up. */
function formatOwnHost({ task, networking, hostname }: TaskPlan): string {
  const { ContainerSpec: spec } = task.spec
  const own = networking?.bridges?.[0]?.address ?? networking?.cidr.split('/')[0]
  const address = isOnHostNetwork(task) ? undefined : own
  if (address === undefined && domainNameOf(spec) === '') return ''
  return `${address ?? '127.0.1.1'}\t${ownHostNames(hostname, spec)}\n`
}

/** Formats an entry such as `[fd00::1] db` or `host-gateway host.docker.internal`. */
function formatExtraHost(entry: string, gateway: string): string {
  const [address = '', ...names] = entry.trim().split(/\s+/)
  const resolved = address === 'host-gateway' ? gateway : address.replace(/^\[(.*)\]$/, '$1')
  return `${resolved}\t${names.join(' ')}\n`
}

/**
 * Returns the address at which the container reaches its host. An internal network has no default
 * gateway, but its resolver runs on the host.
 */
function hostGateway({ networking }: TaskPlan): string {
  return networking?.gateway || (networking?.nameservers[0] ?? '127.0.0.1')
}
