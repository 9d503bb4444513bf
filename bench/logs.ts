/**
 * Times reading logs through the API: all lines of a container and of its service, and the last ten
 * lines of a small and a large log. The same client reads from each peer in interleaved rounds, and
 * checks every line after the clock has stopped. `--tasks` spreads the lines over several tasks.
 * Use it with `--peers skein`, because dockerd 26.1 can stall on the log of such a service.
 */
import { get, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import { z } from 'zod'
import { poll } from '../cluster-tests/harness/peers/engine-client.ts'
import { readCpuSeconds } from '../cluster-tests/harness/peers/process-table.ts'
import { readRecords } from '../src/formats/log-stream.ts'
import { Results, parseComparisonOptions } from './comparison.ts'
import { BENCH_IMAGE } from './image.ts'
import type { Peer } from './peer.ts'
import { progress, record, recordEnvironment, withPeers } from './session.ts'

const TEXT = 'GET /api/items?page=2 HTTP/1.1 200 5120 "Mozilla/5.0" 3 ms'
const SMALL_LOG_LINES = 100
const TAIL_LINES = 10

/** A read fails if the peer sends nothing for this long. */
const SILENCE_MS_MAX = 30_000

/** A tail is read this many times per round, because one read is too short to measure. */
const TAIL_REPEATS = 20

/** Both peers rotate the large log a few times, and keep all of it. */
const LOG_DRIVER = { Name: 'json-file', Options: { 'max-size': '8m', 'max-file': '100' } }

/** The log of a container or service, in which each task has written lines 1 to `lineCount`. */
interface Log {
  readonly path: string
  readonly tasks: number
  readonly lineCount: number
}

interface Read {
  readonly log: Log
  readonly tail?: number
}

function open(peer: Peer, path: string): Promise<IncomingMessage> {
  const socketPath = join(peer.directory, `${peer.name}.sock`)
  return new Promise((resolve, reject) => {
    const request = get({ socketPath, path: `/v1.41${path}`, agent: false }, (response) => {
      if (response.statusCode === 200) resolve(response)
      else reject(new Error(`${peer.name}: GET ${path}: status ${response.statusCode}`))
    })
    request.once('error', reject).setTimeout(SILENCE_MS_MAX, () => {
      progress(`${peer.name} has stopped answering GET ${path}`)
      request.destroy()
    })
  })
}

async function download(peer: Peer, { log, tail }: Read): Promise<Buffer[]> {
  const response = await open(peer, `${log.path}?stdout=1&stderr=1&tail=${tail ?? 'all'}`)
  const chunks: Buffer[] = []
  for await (const chunk of response as AsyncIterable<Buffer>) chunks.push(chunk)
  return chunks
}

/** Whether the response has exactly the expected lines of every task, in each task's order. */
async function isComplete(chunks: readonly Buffer[], { log, tail }: Read): Promise<boolean> {
  const first = tail === undefined ? 1 : Math.max(1, log.lineCount - tail + 1)
  // The number of tasks whose next line has this text.
  const waiting = new Map([[`${first} ${TEXT}\n`, log.tasks]])
  for await (const { texts } of readRecords(Readable.from(chunks))) {
    for (const text of texts) {
      const tasks = waiting.get(text)
      if (tasks === undefined) return false
      if (tasks === 1) waiting.delete(text)
      else waiting.set(text, tasks - 1)
      const next = `${Number.parseInt(text, 10) + 1} ${TEXT}\n`
      waiting.set(next, (waiting.get(next) ?? 0) + 1)
    }
  }
  return waiting.get(`${log.lineCount + 1} ${TEXT}\n`) === log.tasks
}

/** Starts a service whose tasks write one line at a time, and waits until they have written all. */
async function writeLogs(peer: Peer, Name: string, tasks: number, lineCount: number) {
  const loop = `i=0; while [ $i -lt ${lineCount} ]; do i=$((i + 1)); echo "$i" '${TEXT}'; done`
  const Args = ['sh', '-c', `${loop}; exec sleep 100000`]
  const ContainerSpec = { Image: BENCH_IMAGE, Args, StopGracePeriod: 1_000_000 }
  const id = await peer.client.createFromSpec({
    Name,
    TaskTemplate: { ContainerSpec, LogDriver: LOG_DRIVER },
    Mode: { Replicated: { Replicas: tasks } },
  })
  const filters = JSON.stringify({ label: [`com.docker.swarm.service.id=${id}`] })
  const timing = { intervalMs: 250, timeoutMs: 300_000 }
  const container = await poll(`${peer.name}: writing the logs of ${Name}`, timing, async () => {
    const list = await open(peer, `/containers/json?filters=${encodeURIComponent(filters)}`)
    const logs = z
      .array(z.object({ Id: z.string() }))
      .parse(await json(list))
      .map(({ Id }): Log => ({ path: `/containers/${Id}/logs`, tasks: 1, lineCount }))
    for (const log of logs) {
      const read = { log, tail: 1 }
      if (!(await isComplete(await download(peer, read), read))) return undefined
    }
    return logs.length === tasks ? logs[0] : undefined
  })
  return { container, service: { path: `/services/${id}/logs`, tasks, lineCount } }
}

async function prepareReads(
  peer: Peer,
  { lines, tasks }: { readonly lines: number; readonly tasks: number },
): Promise<ReadonlyMap<string, Read>> {
  progress(`writing logs on ${peer.name}`)
  const small = await writeLogs(peer, 'small', tasks, SMALL_LOG_LINES)
  const large = await writeLogs(peer, 'large', tasks, Math.ceil(lines / tasks))
  const reads = new Map<string, Read>()
  for (const kind of ['container', 'service'] as const) {
    reads.set(`${kind}, ${large[kind].tasks * large[kind].lineCount} lines`, { log: large[kind] })
    for (const log of [small[kind], large[kind]]) {
      reads.set(`${kind}, last ${TAIL_LINES} of ${log.lineCount} lines`, { log, tail: TAIL_LINES })
    }
  }
  return reads
}

/** Returns the elapsed time and the daemon's CPU time per read. @throws if a line is wrong */
async function measure(peer: Peer, read: Read): Promise<{ ms: number; cpuMs: number }> {
  const repeats = read.tail === undefined ? 1 : TAIL_REPEATS
  const readCpuMs = (): number => (readCpuSeconds(peer.pid()) ?? Number.NaN) * 1000
  const responses = []
  const startCpuMs = readCpuMs()
  const startMs = performance.now()
  while (responses.length < repeats) responses.push(await download(peer, read))
  const ms = (performance.now() - startMs) / repeats
  const cpuMs = (readCpuMs() - startCpuMs) / repeats
  for (const chunks of responses) {
    if (await isComplete(chunks, read)) continue
    throw new Error(`${peer.name}: ${read.log.path}: lines are missing, repeated or out of order`)
  }
  return { ms, cpuMs }
}

const defaults = { rounds: '5', lines: '200000', tasks: '1' }
const { peers: names, program, count } = parseComparisonOptions(defaults)
await withPeers(program, async (start) => {
  const peers = new Map<Peer, ReadonlyMap<string, Read>>()
  for (const name of names) {
    const peer = await start(name)
    peers.set(peer, await prepareReads(peer, { lines: count('lines'), tasks: count('tasks') }))
  }
  await recordEnvironment([...peers.keys()])
  const [elapsed, cpu] = [new Results(), new Results()]
  for (let round = 1; round <= count('rounds'); round += 1) {
    progress(`round ${round}`)
    for (const [peer, reads] of round % 2 === 1 ? [...peers] : [...peers].toReversed()) {
      for (const [what, read] of reads) {
        const { ms, cpuMs } = await measure(peer, read)
        record({ peer: peer.name, what, ms, cpuMs })
        elapsed.add(what, peer.name, ms)
        cpu.add(what, peer.name, cpuMs)
      }
    }
  }
  process.stdout.write(`\nElapsed time\n\n${elapsed.table(names, { unit: 'ms' })}\n`)
  process.stdout.write(`\nCPU time of the daemon\n\n${cpu.table(names, { unit: 'ms' })}\n`)
})
