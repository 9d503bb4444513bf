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
import type { DnsConfig } from '../../store/specs/spec.ts'
import { readTextFile } from '../../base/json-file.ts'
import { searchDomains } from '../../host/resolv-conf.ts'
import type { TaskPlan } from '../executor.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'
import type { OciMount } from '../shared/mounts.ts'

const LOCAL_HOSTS = `127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::\tip6-localnet
ff00::\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
`

/** Writes the files and returns their mounts. */
export async function writeContainerFiles(plan: TaskPlan): Promise<OciMount[]> {
  const contents = {
    hosts: await buildHostsFile(plan),
    hostname: `${safeHostname(plan.hostname)}\n`,
    'resolv.conf': await buildResolvConf(plan),
  }
  return Promise.all(
    Object.entries(contents).map(async ([name, content]) => {
      const source = join(plan.directory, name)
      await writeFile(source, content, { mode: 0o644 })
      const options = ['rbind', 'rprivate']
      return { destination: `/etc/${name}`, type: 'bind', source, options }
    }),
  )
}

/** Updates a running container's nameservers. The file is mounted, so it is written in place. */
export async function replaceNameservers(
  directory: string,
  servers: readonly string[],
): Promise<void> {
  const path = join(directory, 'resolv.conf')
  const before = await readTextFile(path)
  if (before === undefined) return
  const after =
    formatResolverLines({ Nameservers: servers }) + before.replaceAll(/^nameserver .*\n/gm, '')
  if (after !== before) await writeFile(path, after)
}

/**
 * Builds resolv.conf. On the host network, this is the host's file (which may list loopback
 * servers) with the spec's overrides applied. On other networks, the file lists the host's search
 * domains and the plan's resolver, which forwards to the spec's servers. With `ndots:0`, a name is
 * tried without the search domains first, so that `web` resolves to the swarm's service.
 * A container on another container's network treats that container as the host.
 */
async function buildResolvConf(plan: TaskPlan): Promise<string> {
  const { Nameservers: servers = [], ...dnsOptions } = plan.task.spec.ContainerSpec.DNSConfig ?? {}
  const joined = plan.joinedNetwork?.resolvConf
  const host = joined ?? (await readTextFile('/etc/resolv.conf')) ?? ''
  if (joined === undefined && !isOnHostNetwork(plan.task)) {
    const Nameservers = plan.networking?.nameservers ?? []
    if (dnsOptions.Search !== undefined) return formatResolverLines({ ...dnsOptions, Nameservers })
    const { Options: options = [] } = dnsOptions
    const Search = searchDomains(host)
    const needsNdots = Search.length > 0 && !options.some((option) => option.startsWith('ndots:'))
    const Options = needsNdots ? [...options, 'ndots:0'] : options
    return formatResolverLines({ Nameservers, Search, Options })
  }
  const hostLines = host.split('\n').filter((line) => {
    const isReplaced =
      (servers.length > 0 && /^\s*nameserver\s/.test(line)) ||
      (dnsOptions.Search !== undefined && /^\s*(search|domain)\s/.test(line))
    return !isReplaced && line !== ''
  })
  return (
    hostLines.map((line) => `${line}\n`).join('') +
    formatResolverLines({ ...dnsOptions, Nameservers: servers })
  )
}

function formatResolverLines(config: DnsConfig): string {
  const servers = (config.Nameservers ?? []).filter(isOneLine)
  const search = (config.Search ?? []).filter(isOneLine)
  const options = (config.Options ?? []).filter(isOneLine)
  return [
    ...servers.map((address) => `nameserver ${address}\n`),
    ...(search.length === 0 ? [] : [`search ${search.join(' ')}\n`]),
    ...(options.length === 0 ? [] : [`options ${options.join(' ')}\n`]),
  ].join('')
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
  const address = isOnHostNetwork(task) ? undefined : networking?.cidr.split('/')[0]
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
