/**
 * Writes a task's resolv.conf, and keeps what it inherits from the host up to date. Tasks often
 * start before DHCP has named any server, and the servers change with the network. The settings are
 * stored next to it, so that a later daemon can continue. A file that the task has edited is left
 * alone. Values that would span lines are omitted (`store/specs/name-settings.ts`).
 */
import { createReadStream } from 'node:fs'
import { chmod, open, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { ignoreErrno } from '../../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { nameServers, searchDomains } from '../../host/resolv-conf.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import { isOneLine } from '../../store/specs/name-settings.ts'
import type { DnsConfig } from '../../store/specs/spec.ts'

/** This path is the same on the host and inside a root. */
export const RESOLVER_FILE = '/etc/resolv.conf'
const SETTINGS_FILE = 'resolver.json'

/** Containers can write to their files, so anything beyond this size is left out. */
const FILE_BYTES_MAX = 1024 * 1024

export interface ResolverSettings {
  /** The file to inherit from: the host's, or that of the container whose network is joined. */
  readonly source: string
  readonly dns: DnsConfig
  /** The servers of a task that has its own network. `source` means those that it can reach. */
  readonly servers?: readonly string[] | 'source'
}

type StoredSettings = ResolverSettings & { readonly written: string }

/** Writes the file into a task's directory. */
export async function writeResolverFile(
  directory: string,
  settings: ResolverSettings,
): Promise<void> {
  const written = buildFile(settings, await readNameFile(settings.source))
  await writeFile(join(directory, 'resolv.conf'), written)
  // Every user of the task must be able to read it, regardless of the daemon's umask.
  await chmod(join(directory, 'resolv.conf'), 0o644)
  await writeJsonFile(join(directory, SETTINGS_FILE), { ...settings, written })
}

/** Applies a change of the source. One without servers is ignored, as the old ones may return. */
export async function refreshResolverFile(directory: string): Promise<void> {
  const settings = await readSettings(directory)
  if (settings === undefined) return
  const source = await readNameFile(settings.source)
  const written = buildFile(settings, source)
  if (written === settings.written || nameServers(source).length === 0) return
  const current = await readNameFile(join(directory, 'resolv.conf'))
  if (current !== settings.written && current !== written) return
  await overwrite(directory, written)
  await writeJsonFile(join(directory, SETTINGS_FILE), { ...settings, written })
}

/** Updates the name servers of a running container whose networks have changed. */
export async function replaceNameservers(
  directory: string,
  servers: readonly string[],
): Promise<void> {
  const replace = (content: string): string =>
    formatLines({ Nameservers: servers }) + content.replaceAll(/^nameserver .*\n/gm, '')
  const before = await readNameFile(join(directory, 'resolv.conf'))
  if (replace(before) === before) return
  await overwrite(directory, replace(before))
  const settings = await readSettings(directory)
  if (settings === undefined) return
  const written = replace(settings.written)
  await writeJsonFile(join(directory, SETTINGS_FILE), { ...settings, servers, written })
}

/** Reads the start of a file such as hosts or resolv.conf. A missing one is empty. */
export async function readNameFile(path: string, sizeBytes = FILE_BYTES_MAX): Promise<string> {
  const stream = createReadStream(path, { end: sizeBytes - 1 })
  return (await text(stream).catch(ignoreErrno('ENOENT', 'ENOTDIR'))) ?? ''
}

async function readSettings(directory: string): Promise<StoredSettings | undefined> {
  // The cast is safe because only this module writes the file.
  return (await readJsonFile(join(directory, SETTINGS_FILE))) as StoredSettings | undefined
}

/** The file is mounted, so it is written in place. It is never empty in between. */
async function overwrite(directory: string, content: string): Promise<void> {
  await using file = await open(join(directory, 'resolv.conf'), 'r+').catch(ignoreErrno('ENOENT'))
  await file?.writeFile(content)
  await file?.truncate(Buffer.byteLength(content))
}

/**
 * On the source's network, this is the source (which may list loopback servers) with the spec's
 * overrides applied. On other networks, the file lists the source's search domains and the node's
 * resolver, which forwards to the spec's servers. With `ndots:0`, a name is tried without the
 * search domains first, so that `web` resolves to the swarm's service.
 */
function buildFile({ dns, servers }: ResolverSettings, source: string): string {
  // The docker CLI sends empty lists for settings that were not given.
  const hasSearch = (dns.Search ?? []).length > 0
  if (servers !== undefined) {
    const reachable = nameServers(source).filter((server) => !isLoopbackAddress(server))
    const Nameservers = servers === 'source' ? reachable : servers
    if (hasSearch) return formatLines({ ...dns, Nameservers })
    const { Options: options = [] } = dns
    const Search = searchDomains(source)
    const needsNdots = Search.length > 0 && !options.some((option) => option.startsWith('ndots:'))
    const Options = needsNdots ? [...options, 'ndots:0'] : options
    return formatLines({ Nameservers, Search, Options })
  }
  const inherited = source.split('\n').filter((line) => {
    const isReplaced =
      ((dns.Nameservers ?? []).length > 0 && /^\s*nameserver\s/.test(line)) ||
      (hasSearch && /^\s*(search|domain)\s/.test(line))
    return !isReplaced && line !== ''
  })
  return inherited.map((line) => `${line}\n`).join('') + formatLines(dns)
}

function formatLines(config: DnsConfig): string {
  const servers = (config.Nameservers ?? []).filter(isOneLine)
  const search = (config.Search ?? []).filter(isOneLine)
  const options = (config.Options ?? []).filter(isOneLine)
  return [
    ...servers.map((address) => `nameserver ${address}\n`),
    ...(search.length === 0 ? [] : [`search ${search.join(' ')}\n`]),
    ...(options.length === 0 ? [] : [`options ${options.join(' ')}\n`]),
  ].join('')
}
