/**
 * `skein node ls --links` and `skein doctor NODE`, which show how this node is connected to the
 * others.
 */
import type { Finding } from '../../../setup/doctor/doctor.ts'
import type { Arguments } from '../../parser/arguments.ts'
import type { CommandContext } from '../../parser/command.ts'
import { byName, sizeText } from '../../output/human.ts'
import { printRows, type Row } from '../../output/table.ts'
import type { LinkJson } from '../../../api/nodes/link-routes.ts'

/** Percentage of retransmitted packets at which a link gets a warning. */
const LOSS_WARNING_PERCENT = 2
/** Minimum number of packets needed to judge a link's loss rate. */
const LOSS_PACKETS_MIN = 200

const CONTAINER_PATH_LABELS = {
  tunnel: 'by tunnel',
  mesh: 'by the daemons',
  wireguard: 'by WireGuard',
  host: 'on one host',
  none: 'published ports',
} as const

/** Prints the table for `node ls --links`. */
export async function printLinks(context: CommandContext, args: Arguments): Promise<void> {
  const links = await context.client.request('GET /skein/links')
  const rows = links.toSorted((a, b) => byName(a.Hostname, b.Hostname)).map(linkRow)
  await printRows(context, rows, {
    args,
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

/** Returns the `doctor` findings for the link to one node. */
export async function checkLink(
  { client }: CommandContext,
  node: string,
): Promise<readonly Finding[]> {
  const links = await client.request('GET /skein/links', { query: { node } })
  return links.flatMap((link) => [
    routeFinding(link),
    ...containersFinding(link),
    ...lossFinding(link),
    ...mtuFinding(link),
  ])
}

function linkRow(link: LinkJson): Row {
  const { DelayMs, PacketBytes, SentBytes, ReceivedBytes } = link
  return {
    ID: link.ID,
    Hostname: link.Hostname,
    Way: routeText(link),
    Containers: link.Containers === undefined ? '' : CONTAINER_PATH_LABELS[link.Containers.Way],
    Address: link.Address ?? '',
    Delay: DelayMs === undefined ? '' : delayText(DelayMs),
    Repeated: link.SentPackets === undefined ? '' : `${retransmittedPercent(link).toFixed(1)}%`,
    MTU: PacketBytes === undefined ? '' : String(PacketBytes),
    Sent: SentBytes === undefined ? '' : sizeText(SentBytes),
    Received: ReceivedBytes === undefined ? '' : sizeText(ReceivedBytes),
  }
}

function routeText({ Way: route, Via: via = '' }: LinkJson): string {
  const labels = { self: 'this node', direct: 'direct', relayed: `through ${via}`, none: 'none' }
  return labels[route]
}

function routeFinding(link: LinkJson): Finding {
  const { Way: route, Hostname: name, Address: address = '', DelayMs: delayMs } = link
  const check = 'link'
  const delay = delayMs === undefined ? '' : `, round trip ${delayText(delayMs)}`
  if (route === 'self') return { check, level: 'pass', message: `${name} is this node` }
  if (route === 'none') {
    const advice = `check that ${name} is running and that its listen address is reachable over TCP`
    return { check, level: 'fail', message: `${name} is unreachable from this node`, advice }
  }
  if (route === 'direct') {
    return { check, level: 'pass', message: `${name} is reachable at ${address}${delay}` }
  }
  const message = `${name} is reachable ${routeText(link)}${delay}`
  return {
    check,
    level: 'warn',
    message,
    advice: 'a direct connection is faster: allow TCP between the two nodes',
  }
}

function containersFinding({
  Containers: containers,
  Way: route,
  Hostname: name,
}: LinkJson): readonly Finding[] {
  if (containers === undefined || route === 'none') return []
  const check = 'containers'
  const { Way: path, Why: reason } = containers
  if (path !== 'mesh' && path !== 'none') {
    const detail = path === 'host' || reason === '' ? '' : `; ${reason}`
    return [
      {
        check,
        level: 'pass',
        message: `connected to containers on ${name} ${CONTAINER_PATH_LABELS[path]}${detail}`,
      },
    ]
  }
  const summary =
    path === 'mesh'
      ? `connected to containers on ${name} through the daemons, which is slower`
      : `only the published ports of ${name} are reachable`
  return [{ check, level: 'warn', message: `${summary}: ${reason}` }]
}

function lossFinding(link: LinkJson): readonly Finding[] {
  const { SentPackets: sent = 0, SentBytes = 0, ReceivedBytes = 0 } = link
  if (sent === 0) return []
  const check = 'packets'
  const bytes = `${sizeText(SentBytes)} sent, ${sizeText(ReceivedBytes)} received`
  const percent = retransmittedPercent(link).toFixed(1)
  const message = `${percent}% of ${sent} were retransmitted; ${bytes}`
  if (sent < LOSS_PACKETS_MIN || retransmittedPercent(link) < LOSS_WARNING_PERCENT) {
    return [{ check, level: 'pass', message }]
  }
  return [
    {
      check,
      level: 'warn',
      message,
      advice: 'the link is losing packets: check the cable or radio',
    },
  ]
}

function mtuFinding(link: LinkJson): readonly Finding[] {
  const { PacketBytes: bytes, InterfacePacketBytes: interfaceMtu = 0, Way: route } = link
  if (route !== 'direct') return []
  const check = 'packet size'
  if (bytes === undefined) {
    const message = 'the path MTU was not measured, because no datagrams arrive from the other node'
    return [{ check, level: 'pass', message }]
  }
  if (bytes >= interfaceMtu)
    return [{ check, level: 'pass', message: `the path MTU is ${bytes} bytes` }]
  const message = `the path MTU is ${bytes} bytes, but the interface MTU is ${interfaceMtu}`
  const advice =
    'Skein uses smaller packets and relays container traffic through the daemons. To restore the faster ' +
    'path, or if other programs hang after connecting, set the interface MTU to ' +
    `${bytes} (ip link set DEVICE mtu ${bytes}) on both nodes`
  return [{ check, level: 'warn', message, advice }]
}

/** Returns the percentage of packets that were retransmitted. */
function retransmittedPercent({
  SentPackets: sent = 0,
  RepeatedPackets: retransmitted = 0,
}: LinkJson): number {
  return sent === 0 ? 0 : (100 * retransmitted) / sent
}

function delayText(delayMs: number): string {
  return `${delayMs < 10 ? delayMs.toFixed(1) : Math.round(delayMs)} ms`
}
