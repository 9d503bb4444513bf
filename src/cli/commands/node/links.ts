/** `skein node ls --links` and `skein doctor NODE`: how the daemon's node reaches others. */
import type { Finding } from '../../../daemon/doctor/doctor.ts'
import type { Arguments } from '../../parser/arguments.ts'
import type { CommandContext } from '../../parser/command.ts'
import { byName, sizeText } from '../../output/human.ts'
import { printRows } from '../../output/table.ts'
import type { Row } from '../../output/table.ts'

interface LinkJson {
  readonly ID: string
  readonly Hostname: string
  readonly Way: 'self' | 'direct' | 'relayed' | 'none'
  readonly Via?: string
  readonly Address?: string
  readonly DelayMs?: number
  readonly PacketBytes?: number
  readonly InterfacePacketBytes?: number
  readonly SentPackets?: number
  readonly RepeatedPackets?: number
  readonly SentBytes?: number
  readonly ReceivedBytes?: number
  /** How containers of the two nodes reach each other. */
  readonly Containers?: { readonly Way: keyof typeof CONTAINER_WAYS; readonly Why: string }
}

/** Share of repeated packets, in hundredths, from which a line counts as bad. */
const LOSS_WARNING = 2
/** Fewer packets say nothing about a line. */
const LOSS_PACKETS_MIN = 200

const CONTAINER_WAYS = {
  tunnel: 'by tunnel',
  mesh: 'by the daemons',
  wireguard: 'by WireGuard',
  host: 'on one host',
  none: 'published ports',
} as const

/** Prints the table. */
export async function printLinks(context: CommandContext, given: Arguments): Promise<void> {
  const links = (await context.client.call('GET', '/skein/links')) as readonly LinkJson[]
  const rows = links.toSorted((a, b) => byName(a.Hostname, b.Hostname)).map(linkRow)
  await printRows(context, rows, {
    given,
    identifier: 'ID',
    columns: [
      ['HOSTNAME', 'Hostname'],
      ['WAY', 'Way'],
      ['CONTAINERS', 'Containers'],
      ['ADDRESS', 'Address'],
      ['DELAY', 'Delay'],
      ['REPEATED', 'Repeated'],
      ['MTU', 'MTU'],
      ['SENT', 'Sent'],
      ['RECEIVED', 'Received'],
    ],
  })
}

/** What is to be said of the link to one node. */
export async function examineLink(
  { client }: CommandContext,
  node: string,
): Promise<readonly Finding[]> {
  const query = { node }
  const links = (await client.call('GET', '/skein/links', { query })) as readonly LinkJson[]
  return links.flatMap((link) => [
    wayFinding(link),
    ...containersFinding(link),
    ...lossFinding(link),
    ...packetFinding(link),
  ])
}

function linkRow(link: LinkJson): Row {
  const { DelayMs, PacketBytes, SentBytes, ReceivedBytes } = link
  return {
    ID: link.ID,
    Hostname: link.Hostname,
    Way: wayText(link),
    Containers: link.Containers === undefined ? '' : CONTAINER_WAYS[link.Containers.Way],
    Address: link.Address ?? '',
    Delay: DelayMs === undefined ? '' : delayText(DelayMs),
    Repeated: link.SentPackets === undefined ? '' : `${repeated(link).toFixed(1)}%`,
    MTU: PacketBytes === undefined ? '' : String(PacketBytes),
    Sent: SentBytes === undefined ? '' : sizeText(SentBytes),
    Received: ReceivedBytes === undefined ? '' : sizeText(ReceivedBytes),
  }
}

function wayText({ Way: way, Via: via = '' }: LinkJson): string {
  const texts = { self: 'this node', direct: 'direct', relayed: `through ${via}`, none: 'none' }
  return texts[way]
}

function wayFinding(link: LinkJson): Finding {
  const { Way: way, Hostname: name, Address: address = '', DelayMs: delayMs } = link
  const check = 'link'
  const delay = delayMs === undefined ? '' : `, ${delayText(delayMs)} there and back`
  if (way === 'self') return { check, level: 'pass', message: `${name} is this node` }
  if (way === 'none') {
    const advice = `check that ${name} is on, and that TCP reaches the address that it listens on`
    return { check, level: 'fail', message: `${name} cannot be reached from here`, advice }
  }
  if (way === 'direct') {
    return { check, level: 'pass', message: `${name} is reached at ${address}${delay}` }
  }
  const message = `${name} is reached ${wayText(link)}${delay}`
  return { check, level: 'warn', message, advice: 'a direct way is faster: open TCP between them' }
}

function containersFinding({
  Containers: containers,
  Way: way,
  Hostname: name,
}: LinkJson): readonly Finding[] {
  if (containers === undefined || way === 'none') return []
  const check = 'containers'
  const { Way: by, Why: why } = containers
  if (by !== 'mesh' && by !== 'none') {
    const more = by === 'host' || why === '' ? '' : `; ${why}`
    return [
      { check, level: 'pass', message: `reach those of ${name} ${CONTAINER_WAYS[by]}${more}` },
    ]
  }
  const what =
    by === 'mesh'
      ? `reach those of ${name} through the daemons, which is slower`
      : `reach only published ports of ${name}`
  return [{ check, level: 'warn', message: `${what}: ${why}` }]
}

function lossFinding(link: LinkJson): readonly Finding[] {
  const { SentPackets: sent = 0, SentBytes = 0, ReceivedBytes = 0 } = link
  if (sent === 0) return []
  const check = 'packets'
  const bytes = `${sizeText(SentBytes)} sent, ${sizeText(ReceivedBytes)} received`
  const message = `${repeated(link).toFixed(1)}% of ${sent} had to be repeated; ${bytes}`
  if (sent < LOSS_PACKETS_MIN || repeated(link) < LOSS_WARNING) {
    return [{ check, level: 'pass', message }]
  }
  return [{ check, level: 'warn', message, advice: 'the line loses packets: check cable or radio' }]
}

function packetFinding(link: LinkJson): readonly Finding[] {
  const { PacketBytes: bytes, InterfacePacketBytes: own = 0, Way: way } = link
  if (way !== 'direct') return []
  const check = 'packet size'
  if (bytes === undefined) {
    const message = 'unknown: datagrams of the other node do not arrive here'
    return [{ check, level: 'pass', message }]
  }
  if (bytes >= own) return [{ check, level: 'pass', message: `${bytes} bytes pass (MTU)` }]
  const message = `at most ${bytes} bytes pass, and this node's interface takes ${own} (MTU)`
  const advice =
    'Skein sends smaller packets, and those of containers through the daemons. For the faster way, ' +
    'and where other programs hang after they have connected, give the interface an MTU of ' +
    `${bytes} (ip link set DEVICE mtu ${bytes}) on both nodes`
  return [{ check, level: 'warn', message, advice }]
}

/** In hundredths. */
function repeated({ SentPackets: sent = 0, RepeatedPackets: again = 0 }: LinkJson): number {
  return sent === 0 ? 0 : (100 * again) / sent
}

function delayText(delayMs: number): string {
  return `${delayMs < 10 ? delayMs.toFixed(1) : Math.round(delayMs)} ms`
}
