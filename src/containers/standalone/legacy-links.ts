/**
 * Links on the default `bridge` network, where containers have no DNS names. As in Docker, the
 * linking container gets a line in its hosts file, and environment variables that describe the
 * linked container. On other networks, the resolver implements links (`network/local/names.ts`).
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { readTextFile } from '../../base/json-file.ts'
import type { ContainerLink, Endpoint } from '../../network/local/local-network.ts'
import { containerHostname } from './container-plan.ts'
import type { ContainerDefinition } from './container-record.ts'

/** A link, with the running container that it refers to. */
export interface ResolvedLink extends Pick<ContainerLink, 'alias'> {
  readonly target: ContainerDefinition
  readonly endpoint: Endpoint
}

/** Variables of the linked container that are not passed on. */
const PRIVATE_VARIABLES = /^(?:HOME|PATH)=/

/** Returns the link's line for the hosts file. */
export function linkHostsLine({ alias, target, endpoint }: ResolvedLink): string {
  const names = [alias, containerHostname(target), ...(alias === target.name ? [] : [target.name])]
  return `${endpoint.address}\t${names.join(' ')}`
}

/** Returns variables such as `DB_PORT_5432_TCP_ADDR` for a link with the alias `db`. */
export function linkEnvironment(containerName: string, link: ResolvedLink): string[] {
  const { alias, target, endpoint } = link
  const ports = exposedPorts(target)
  const urlOf = ({ port, protocol }: ExposedPort): string =>
    `${protocol}://${endpoint.address}:${port}`
  const portVariables = ports.flatMap((entry) => {
    const name = `PORT_${entry.port}_${entry.protocol.toUpperCase()}`
    return [
      `${name}=${urlOf(entry)}`,
      `${name}_ADDR=${endpoint.address}`,
      `${name}_PORT=${entry.port}`,
      `${name}_PROTO=${entry.protocol}`,
    ]
  })
  const inherited = [
    ...target.defaults.env,
    ...(target.request.spec.ContainerSpec.Env ?? []),
  ].filter((entry) => entry.includes('=') && !PRIVATE_VARIABLES.test(entry))
  const latest = new Map(inherited.map((entry) => [entry.split('=')[0], entry]))
  return [
    ...ports.slice(0, 1).map((entry) => `PORT=${urlOf(entry)}`),
    ...portVariables,
    `NAME=/${containerName}/${alias}`,
    ...[...latest.values()].map((entry) => `ENV_${entry}`),
  ].map((entry) => `${alias.toUpperCase().replaceAll('-', '_')}_${entry}`)
}

/**
 * Updates a running container's hosts file after the linked container got a new address. The file
 * is mounted, so it is written in place.
 */
export async function updateLinkAddress(directory: string, link: ResolvedLink): Promise<void> {
  const path = join(directory, 'hosts')
  const before = await readTextFile(path)
  if (before === undefined) return
  const names = `${link.alias} ${containerHostname(link.target)} `
  const isLinkLine = (line: string): boolean => `${line.split('\t')[1]} `.startsWith(names)
  const lines = before.split('\n').map((line) => (isLinkLine(line) ? linkHostsLine(link) : line))
  const after = lines.join('\n')
  if (after !== before) await writeFile(path, after)
}

interface ExposedPort {
  readonly port: number
  readonly protocol: string
}

/** Returns the container's exposed ports, sorted by number and then by protocol. */
function exposedPorts({ defaults, request }: ContainerDefinition): ExposedPort[] {
  const all = [...defaults.exposedPorts, ...Object.keys(request.asked.config['ExposedPorts'] ?? {})]
  return [...new Set(all.map((text) => (text.includes('/') ? text : `${text}/tcp`)))]
    .map((text) => ({ port: Number.parseInt(text, 10), protocol: text.split('/')[1] ?? '' }))
    .toSorted((a, b) => a.port - b.port || a.protocol.localeCompare(b.protocol))
}
