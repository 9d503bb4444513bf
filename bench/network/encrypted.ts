/**
 * Measures the cost of encryption. Containers on two hosts communicate alternately over a plain and
 * an encrypted network, and each round yields a ratio. The hosts are network namespaces with real
 * daemons, so this requires root.
 *
 * `node bench/network/encrypted.ts [--rounds 5] [--qemu]`. The QEMU kernel has WireGuard, so that
 * run prints one table for WireGuard and another for the mesh.
 */
import { execFile, spawn, type ChildProcess } from 'node:child_process'
import { parseArgs, promisify } from 'node:util'
import { at } from '../../src/base/assert.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts, runInside } from '../../cluster-tests/harness/hosts.ts'
import { IMAGE } from '../../cluster-tests/harness/swarm.ts'
import { namespaceOf } from '../../cluster-tests/harness/task-dns.ts'
import { runningTasks } from '../../cluster-tests/harness/running-tasks.ts'
import { runWithDaemons } from '../../cluster-tests/guest/daemon-guest.ts'
import { guestUnavailableReason } from '../../cluster-tests/guest/run-in-guest.ts'
import { exitWithError } from '../../scripts/usage.ts'
import { markdownTable, formatRange, summarise } from '../statistics.ts'
import { otherLoadCores, readOtherLoad } from './other-load.ts'

const run = promisify(execFile)

const NAMES = ['plain', 'encrypted'] as const
type Name = (typeof NAMES)[number]

const PORT = 8099
const BULK_BYTES = 20_000_000
/** Number of sequential requests on one connection. */
const REQUESTS = 200

/** A transfer that takes longer than this aborts the benchmark. */
const CURL_TIMEOUT_SECONDS = '600'

/** Responds to `/bulk` with `BULK_BYTES`, and to any other path with one byte. */
const SERVER = `
  const piece = Buffer.alloc(1_000_000)
  require('http').createServer((request, response) => {
    if (request.url !== '/bulk') return response.end('x')
    let left = ${BULK_BYTES} / piece.length
    const more = () => {
      while (left > 0) if ((left -= 1, !response.write(piece))) return response.once('drain', more)
      response.end()
    }
    more()
  }).listen(${PORT})`

/** Two replicas on different hosts. */
interface Pair {
  /** Path of the client's namespace. */
  readonly client: string
  readonly url: string
  readonly server: ChildProcess
}

interface Measurement {
  readonly megabytesPerSecond: number
  readonly requestMs: number
}

async function createPair(swarm: HostSwarm, name: Name): Promise<Pair> {
  const first = swarm.node(0)
  const options = name === 'encrypted' ? ['--opt', 'encrypted'] : []
  await skeinOk(first, 'network', 'create', ...options, name)
  const serviceFlags = ['--detach', '--mode', 'global', '--network', name, '--name', `on-${name}`]
  await skeinOk(first, 'service', 'create', ...serviceFlags, IMAGE)
  const tasks = await until(`both replicas on ${name}`, async () => {
    const running = await runningTasks(first, `on-${name}`)
    return running.length === 2 && running
  })
  const [client, serverNetns] = [namespaceOf(at(tasks, 0)), namespaceOf(at(tasks, 1))]
  const text = runInside(serverNetns, 'ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0')
  const url = `http://${/inet ([^/]+)\//.exec(text)?.[1] ?? ''}:${PORT}`
  const server = spawn('nsenter', [
    `--net=/run/netns/${serverNetns}`,
    process.execPath,
    '-e',
    SERVER,
  ])
  const pair = { client: `/run/netns/${client}`, url, server }
  await until(`the server on ${name}`, async () => (await fetchAll(pair, '/')) > 0)
  return pair
}

/**
 * Returns the seconds that curl takes to fetch `path`. If `path` contains a range such as
 * `[1-200]`, curl sends one request for each number.
 */
async function fetchAll({ client, url }: Pair, path: string): Promise<number> {
  const args = [
    `--net=${client}`,
    'curl',
    '-sf',
    '-m',
    CURL_TIMEOUT_SECONDS,
    '-o',
    '/dev/null',
    '-w',
    '%{time_total}\n',
  ]
  const { stdout } = await run('nsenter', [...args, `${url}${path}`])
  return stdout.split('\n').reduce((sum, text) => sum + Number(text), 0)
}

async function measure(pair: Pair): Promise<Measurement> {
  const requestMs = (1_000 * (await fetchAll(pair, `/[1-${REQUESTS}]`))) / REQUESTS
  const megabytesPerSecond = BULK_BYTES / 1e6 / (await fetchAll(pair, '/bulk'))
  process.stderr.write(`${pair.url} ${JSON.stringify({ requestMs, megabytesPerSecond })}\n`)
  return { requestMs, megabytesPerSecond }
}

function report(results: Readonly<Record<Name, readonly Measurement[]>>): void {
  const rows = [['Network', 'MB/s', 'Ratio to plain', 'Request (ms)', 'Ratio to plain']]
  for (const name of NAMES) {
    const cells = (['megabytesPerSecond', 'requestMs'] as const).flatMap((field) => {
      const samples = results[name].map((result) => result[field])
      const ratios = samples.map((value, round) => value / at(results.plain, round)[field])
      return [formatRange(summarise(samples), 1, ''), formatRange(summarise(ratios), 1, '')]
    })
    rows.push([name, ...cells])
  }
  process.stdout.write(`${markdownTable(rows)}\n`)
}

async function compare(pairs: Readonly<Record<Name, Pair>>, rounds: number): Promise<void> {
  const results: Record<Name, Measurement[]> = { plain: [], encrypted: [] }
  // Warm-up round.
  for (const name of NAMES) await measure(pairs[name])
  const loadBefore = readOtherLoad()
  for (let round = 0; round < rounds; round += 1) {
    const order = round % 2 === 0 ? NAMES : NAMES.toReversed()
    for (const name of order) results[name].push(await measure(pairs[name]))
  }
  report(results)
  const cores = otherLoadCores(loadBefore, readOtherLoad())
  process.stdout.write(`\nOther load during the run: ${cores.toFixed(2)} cores.\n\n`)
}

/** Waits until both nodes encrypt with `method`, then prints a heading for it. */
async function waitForEncryption(
  swarm: HostSwarm,
  method: 'WireGuard' | 'the mesh',
): Promise<void> {
  for (const { socket } of swarm.daemons) {
    await until(method, async () => {
      const links = JSON.stringify(await api(socket, 'GET', '/skein/links'))
      return links.includes('WireGuard') === (method === 'WireGuard')
    })
  }
  process.stdout.write(`Encrypted with ${method}:\n\n`)
}

async function runOnHost(rounds: number): Promise<void> {
  using hosts = new TestHosts('skt-b', '172.31.89', 2)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  await swarm.tolerateSlowStarts()
  const pairs = {
    plain: await createPair(swarm, 'plain'),
    encrypted: await createPair(swarm, 'encrypted'),
  }
  try {
    if (hosts.run(0, 'ip', 'link', 'show', 'type', 'wireguard').trim() !== '') {
      await waitForEncryption(swarm, 'WireGuard')
      await compare(pairs, rounds)
      const dropWireGuard = 'type filter hook input priority 0; udp dport 4790 drop'
      hosts.run(0, 'nft', `table ip wall { chain c { ${dropWireGuard}; }; }`)
    }
    await waitForEncryption(swarm, 'the mesh')
    await compare(pairs, rounds)
  } finally {
    for (const { server } of Object.values(pairs)) server.kill()
  }
}

async function runInQemu(rounds: string): Promise<void> {
  const reason = guestUnavailableReason('qemu')
  if (reason !== undefined) exitWithError(reason)
  const { status, stdout, stderr } = await runWithDaemons([
    import.meta.filename,
    '--rounds',
    rounds,
  ])
  process.stderr.write(stderr)
  process.stdout.write(stdout)
  process.exitCode = status
}

const { values } = parseArgs({
  options: { rounds: { type: 'string', default: '5' }, qemu: { type: 'boolean' } },
})
await (values.qemu === true ? runInQemu(values.rounds) : runOnHost(Number(values.rounds)))
