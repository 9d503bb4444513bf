/**
 * Measures the userspace proxy's memory with many idle connections. It also checks that the proxy
 * enforces its connection limit by resetting the excess clients.
 *
 * `node bench/network/idle.ts [--connections 9900]`
 */
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { NODE_ADDRESS } from '../../src/network/testing/kernel-topology.ts'
import { markdownTable } from '../statistics.ts'
import type { ClientReport } from './idle-clients.ts'
import { Proxy, createTestbed, publishedPort, startIn, stop, type Testbed } from './testbed.ts'

const PORT = 7_001
/** Number of clients in excess of the limit. */
const EXCESS_CLIENTS = 200
/** Delay between the last change and reading memory. */
const SETTLE_MS = 3_000
const MIB = 1_024 * 1_024

interface Row {
  readonly what: string
  readonly rssBytes: number
  readonly heapBytes: number
  readonly connections: number
}

/**
 * Measures the proxy's memory at each stage. The proxy needs two file descriptors per connection,
 * plus a few of its own.
 */
async function measure(testbed: Testbed, connections: number): Promise<readonly Row[]> {
  const servers = [publishedPort(PORT)]
  const proxy = await Proxy.start(testbed.topology, { servers, connectionsMax: connections })
  const rows: Row[] = []
  const recordMemory = async (what: string): Promise<void> => {
    await sleep(SETTLE_MS)
    rows.push({ what, ...(await proxy.state()) })
  }
  await recordMemory('No connections')
  const program = join(import.meta.dirname, 'idle-clients.ts')
  const count = connections + EXCESS_CLIENTS
  const argv = [process.execPath, program, NODE_ADDRESS, String(PORT), String(count)]
  const clients = startIn(testbed.topology.clientNetns, argv)
  try {
    const [opened] = (await once(clients, 'message')) as [ClientReport]
    assertReport(opened, { answered: connections, reset: EXCESS_CLIENTS })
    await recordMemory('Idle connections')
    const reply = once(clients, 'message')
    clients.send('again')
    const [secondReport] = (await reply) as [ClientReport]
    assertReport(secondReport, { answered: connections, reset: 0 })
    await recordMemory('After another request on each')
  } finally {
    await stop(clients)
  }
  await recordMemory('After closing them all')
  await proxy.stop()
  return rows
}

function assertReport(actual: ClientReport, expected: ClientReport): void {
  if (actual.answered === expected.answered && actual.reset === expected.reset) return
  throw new Error(`clients: expected ${JSON.stringify(expected)}, got ${JSON.stringify(actual)}`)
}

function report(rows: readonly Row[]): void {
  const [first] = rows
  const lines = rows.map(({ what, rssBytes, heapBytes, connections }) => [
    what,
    String(connections),
    (rssBytes / MIB).toFixed(1),
    (heapBytes / MIB).toFixed(1),
    connections === 0 ? '' : ((rssBytes - (first?.rssBytes ?? 0)) / 1_024 / connections).toFixed(1),
  ])
  const heading = [
    'State',
    'Connections',
    'RSS (MiB)',
    'JavaScript heap (MiB)',
    'Per connection (KiB)',
  ]
  process.stdout.write(`${markdownTable([heading, ...lines])}\n`)
}

const { values } = parseArgs({ options: { connections: { type: 'string', default: '9900' } } })
const testbed = await createTestbed()
try {
  report(await measure(testbed, Number(values.connections)))
} finally {
  await testbed.remove()
}
