/**
 * One Nomad server with Raft on disk and simulated clients. The clients register through the RPC
 * port, as real ones do, and are silent afterwards. The server uses fixed loopback ports, so it must
 * run in a network namespace of its own.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { on, once } from 'node:events'
import { openSync, closeSync, readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { Packr, UnpackrStream } from 'msgpackr'
import { z } from 'zod'
import { poll } from '../../cluster-tests/harness/peers/engine-client.ts'
import { readCpuSeconds } from '../../cluster-tests/harness/peers/process-table.ts'
import { formatIpv4 } from '../../src/base/ipv4.ts'
import { untilIdle } from '../cpu-time.ts'
import type { Cost } from './cost.ts'
import { ENVIRONMENT, MIB, RESERVATIONS, type Size } from './workloads.ts'

const NOMAD = process.env['NOMAD'] ?? 'nomad'
const HOST = '127.0.0.1'
const PORTS = { http: 4646, rpc: 4647, serf: 4648 }
/** The first byte of a connection selects the protocol. */
const RPC_PROTOCOL = 1
const STARTUP = { intervalMs: 100, timeoutMs: 60_000 }

/** Returns the version, such as `1.11.3`, or undefined if Nomad is not installed. */
export function nomadVersion(): string | undefined {
  try {
    const env = { ...process.env, CHECKPOINT_DISABLE: '1' }
    return /v(\S+)/.exec(execFileSync(NOMAD, ['version'], { encoding: 'utf8', env }))?.[1]
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return undefined
    throw error
  }
}

/** Starts a new server in `directory`, and measures the placement of one job. */
export async function placeWithNomad(
  directory: string,
  size: Size,
): Promise<Pick<Cost, 'cpuMs' | 'wallMs'>> {
  await using server = await startServer(directory)
  await registerNodes(size.nodes)
  const cpuMs = (): number => (readCpuSeconds(server.pid) ?? NaN) * 1_000
  await untilIdle('Nomad', cpuMs)

  const start = { cpuMs: cpuMs(), wallMs: performance.now() }
  const { EvalID } = await call('/jobs', z.object({ EvalID: z.string() }), { Job: job(size.tasks) })
  await untilEvaluated(EvalID)
  const cost = { cpuMs: cpuMs() - start.cpuMs, wallMs: performance.now() - start.wallMs }

  const counts = z.object({ Starting: z.number(), Queued: z.number() })
  const summary = z.object({ Summary: z.object({ web: counts }) })
  const { Summary } = await call('/job/web/summary', summary)
  assert.deepEqual(Summary.web, { Starting: size.tasks, Queued: 0 })
  return cost
}

async function startServer(directory: string): Promise<{ pid: number } & AsyncDisposable> {
  const [configPath, logPath] = [join(directory, 'nomad.json'), join(directory, 'nomad.log')]
  writeFileSync(configPath, JSON.stringify(configuration(join(directory, 'data'))))
  const log = openSync(logPath, 'a')
  const child = spawn(NOMAD, ['agent', '-config', configPath], { stdio: ['ignore', log, log] })
  closeSync(log)
  const exited = once(child, 'exit')
  const stop = async (): Promise<void> => {
    child.kill('SIGKILL')
    await exited
  }
  try {
    await poll('Nomad startup', STARTUP, async () => (await hasKeyring()) || undefined)
  } catch (error) {
    await stop()
    throw new Error(`Nomad did not start:\n${readFileSync(logPath, 'utf8')}`, { cause: error })
  }
  return { pid: child.pid ?? NaN, [Symbol.asyncDispose]: stop }
}

/** A server without a client runs no fingerprinters, so it never queries cloud metadata. */
function configuration(dataDirectory: string): object {
  return {
    data_dir: dataDirectory,
    disable_update_check: true,
    bind_addr: HOST,
    ports: PORTS,
    advertise: { http: HOST, rpc: HOST, serf: HOST },
    consul: { auto_advertise: false, server_auto_join: false, client_auto_join: false },
    server: { enabled: true, bootstrap_expect: 1, min_heartbeat_ttl: '1h' },
  }
}

/** Nodes cannot register until a leader has created the keyring. */
function hasKeyring(): Promise<boolean> {
  return call('/operator/keyring/keys', z.array(z.unknown())).then(
    (keys) => keys.length > 0,
    // While the server is starting, any failure means that it is not ready yet.
    () => false,
  )
}

async function call<T>(path: string, schema: z.ZodType<T>, body?: object): Promise<T> {
  const request = body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) }
  const response = await fetch(`http://${HOST}:${PORTS.http}/v1${path}`, request)
  if (!response.ok) throw new Error(`Nomad ${path}: ${response.status} ${await response.text()}`)
  return schema.parse(await response.json())
}

/** Uses blocking queries, so that waiting costs the server nothing. */
async function untilEvaluated(id: string): Promise<void> {
  const schema = z.object({
    Status: z.string(),
    ModifyIndex: z.number(),
    FailedTGAllocs: z.unknown().optional(),
  })
  let evaluation = await call(`/evaluation/${id}`, schema)
  while (evaluation.Status === 'pending') {
    evaluation = await call(`/evaluation/${id}?index=${evaluation.ModifyIndex}&wait=1m`, schema)
  }
  assert.equal(evaluation.Status, 'complete')
  assert.ok(!evaluation.FailedTGAllocs, JSON.stringify(evaluation.FailedTGAllocs))
}

/** A request and a response each consist of two MessagePack maps: a header and a body. */
async function registerNodes(count: number): Promise<void> {
  const packr = new Packr({ useRecords: false })
  const socket = connect({ host: HOST, port: PORTS.rpc, noDelay: true })
  const decoder = socket.pipe(new UnpackrStream({ useRecords: false }))
  socket.once('error', (error) => decoder.destroy(error))
  const responses = on(decoder, 'data', { close: ['end'] })
  const header = z.tuple([z.object({ Error: z.string() })])
  try {
    socket.write(Uint8Array.of(RPC_PROTOCOL))
    for (let number = 0; number < count; number += 1) {
      socket.write(packr.pack({ ServiceMethod: 'Node.Register', Seq: number }))
      socket.write(packr.pack({ Region: 'global', Node: simulatedClient(number) }))
      const [{ Error: error }] = header.parse((await responses.next()).value)
      if (error !== '') throw new Error(`Nomad rejected a node: ${error}`)
      await responses.next()
    }
  } finally {
    socket.destroy()
  }
}

/** Has the capacity of Skein's simulated nodes, counting 1,000 MHz for each CPU. */
function simulatedClient(number: number): object {
  const IP = formatIpv4(0x7f_01_00_00 + number)
  return {
    ID: randomUUID(),
    SecretID: randomUUID(),
    Name: `node-${number}`,
    Datacenter: 'dc1',
    Status: 'ready',
    Attributes: { 'kernel.name': 'linux', 'nomad.version': '1.11.0' },
    Drivers: { docker: { Detected: true, Healthy: true } },
    NodeResources: {
      Cpu: { CpuShares: 4_000, TotalCpuCores: 4, ReservableCpuCores: [0, 1, 2, 3] },
      Memory: { MemoryMB: 4_096 },
      Disk: { DiskMB: 100_000 },
      Networks: [{ Mode: 'host', Device: 'eth0', CIDR: `${IP}/32`, IP, MBits: 1_000 }],
    },
  }
}

function job(count: number): object {
  const task = {
    Name: 'web',
    Driver: 'docker',
    Config: { image: 'web:1' },
    Env: ENVIRONMENT,
    Resources: { CPU: RESERVATIONS.NanoCPUs / 1e6, MemoryMB: RESERVATIONS.MemoryBytes / MIB },
  }
  return {
    ID: 'web',
    Name: 'web',
    Type: 'service',
    Datacenters: ['dc1'],
    TaskGroups: [{ Name: 'web', Count: count, Tasks: [task] }],
  }
}
