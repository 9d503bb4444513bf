/**
 * Checks the limits in `docs/reference/limits.md` against a daemon and a CLI that the kernel kills
 * if they use too much memory or CPU time. Each error must name its limit, and the daemon's service
 * must keep running.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test from 'ava'
import { sha256 } from '../../src/image/oci/digest.ts'
import { json } from '../../src/image/testing/image-fixtures.ts'
import { SKEIN, api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { fetchText } from '../harness/http.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { createWeb, pids } from '../harness/web.ts'
import { REQUESTS, STACKS, generate, type ApiRequest } from './oversized-inputs.ts'

const SUBNET = 118
const PORT = 8118
const REGISTRY = `127.${SUBNET}.0.1:5000`
/**
 * Writable memory allowed on top of what an idle Node process reserves (and mostly never touches).
 */
const MEMORY_MIB = 512
/**
 * CPU time allowed for one rejected request, for a CLI command, and for the requests needed to
 * reach a limit.
 */
const REJECTION_CPU_SECONDS = 10
const COMMAND_CPU_SECONDS = 20
const FILL_CPU_SECONDS = 60
const TICKS_PER_SECOND = 100

const swarm = new TestSwarm(1, SUBNET, [{ env: { SKEIN_REGISTRY_LISTEN: REGISTRY } }])
const daemon = swarm.node(0)
const idleProcessStatus = execFileSync(process.execPath, [
  '-p',
  'fs.readFileSync("/proc/self/status", "utf8")',
])
const MEMORY_CAP = `--data=${Number(/VmData:\s+(\d+)/.exec(String(idleProcessStatus))?.[1]) * 1024 + MEMORY_MIB * 2 ** 20}`
let initialState: unknown

function usedCpuSeconds(): number {
  const fields = readFileSync(`/proc/${daemon.pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND
}

/** Caps the daemon's memory, and allows it a further `seconds` of CPU time. */
function limitResources(seconds: number): void {
  const time = `--cpu=${Math.ceil(usedCpuSeconds()) + seconds}:`
  execFileSync('prlimit', [`--pid=${daemon.pid}`, '--core=0', MEMORY_CAP, time])
}

/** Runs a CLI command that should fail under the caps, and returns its standard error. */
async function cliError(...args: readonly string[]): Promise<string> {
  const caps = ['--core=0', MEMORY_CAP, `--cpu=${COMMAND_CPU_SECONDS}`]
  const { code, stderr } = await run('prlimit', [...caps, SKEIN, ...args])
  if (code !== 1) throw new Error(`exit ${code}: ${stderr}`)
  return stderr
}

/** Sends the whole request before reading the response, as Python clients do. */
async function sendRaw([line, content]: ApiRequest): Promise<string> {
  const body = content instanceof Uint8Array ? content : json(content)
  const socket = connect(daemon.socket).pause()
  await new Promise((resolve, reject) => {
    socket.once('error', reject)
    socket.write(`${line} HTTP/1.1\r\nHost: skein\r\nConnection: close\r\n`)
    socket.write(`Content-Length: ${body.length}\r\n\r\n`)
    socket.write(body, resolve)
  })
  return text(socket)
}

async function captureState(): Promise<unknown> {
  const paths = ['/services', '/secrets', '/configs', '/networks', '/images/json']
  const lists = await Promise.all(paths.map((path) => api(daemon.socket, 'GET', path)))
  return {
    lists,
    pids: pids(await swarm.running(daemon)),
    page: await fetchText(daemon.host, PORT),
  }
}

function testRejection(title: string, expected: RegExp, send: () => Promise<string>): void {
  test.serial(`the daemon rejects ${title}`, async (t) => {
    const start = usedCpuSeconds()
    limitResources(REJECTION_CPU_SECONDS)
    t.regex(await send(), expected)
    t.log(`${(usedCpuSeconds() - start).toFixed(2)} s of CPU time`)
  })
}

/** Makes `limit` successful requests and returns the response to one more. */
async function exceedLimit(
  limit: number,
  request: (index: number) => Promise<string>,
): Promise<string> {
  limitResources(FILL_CPU_SECONDS)
  for (let index = 0; index < limit; index += 1) {
    const response = await request(index)
    if (!/^(HTTP\S+ )?20\d /.test(response)) throw new Error(`request ${index + 1}: ${response}`)
  }
  limitResources(REJECTION_CPU_SECONDS)
  return request(limit)
}

test.before(async () => {
  await swarm.start()
  await swarm.form(1)
  await createWeb(swarm, 1, PORT)
  initialState = await captureState()
})

test.after.always(() => swarm[Symbol.asyncDispose]())

for (const [title, [make, expected]] of Object.entries(REQUESTS)) {
  testRejection(title, expected, () => sendRaw(make()))
}

testRejection('the 257th one-time token', /the limit of 256 unused/, () =>
  exceedLimit(256, () => sendRaw(['POST /skein/swarm/join-tokens', { Role: 'worker' }])),
)

testRejection('the 1,001st blob without a manifest', /1000 blobs are waiting/, async () => {
  const headers = { Authorization: `Bearer ${await skeinOk(daemon, 'registry', 'password')}` }
  return exceedLimit(1_000, async (index) => {
    const body = json(index)
    const url = `http://${REGISTRY}/v2/large/blobs/uploads/?digest=${sha256(body)}`
    const response = await fetch(url, { method: 'POST', headers, body })
    return `${response.status} ${await response.text()}`
  })
})

// The previous test has already created one user.
testRejection('the 1,001st registry user', /at most 1000 users are allowed/, () =>
  exceedLimit(999, (index) => sendRaw(['POST /skein/registry/password', { User: `u${index}` }])),
)

/** Starts an exec process in the `web` container and returns the last response. */
async function exec(options: object): Promise<string> {
  const created = await sendRaw(['POST /containers/web.1/exec', options])
  const id = /"Id":"(\w+)"/.exec(created)?.[1]
  return id === undefined ? created : sendRaw([`POST /exec/${id}/start`, { Detach: true }])
}

// The user is only looked up when the exec starts. An exec that fails at that point must not count
// towards the limit.
testRejection(
  'the 1,001st exec process (long)',
  /the limit of 1000 running exec processes/,
  async () => {
    const Cmd = ['sleep', '3600']
    const failed = await exec({ Cmd, User: 'unknown' })
    return failed.includes(' 200 ') ? failed : exceedLimit(1_000, () => exec({ Cmd }))
  },
)

test.serial('a --tail larger than the log returns every line', async (t) => {
  limitResources(FILL_CPU_SECONDS)
  const create = ['service', 'create', '--detach', '--name=long', '--restart-condition=none']
  await skeinOk(daemon, ...create, IMAGE, 'seq', '100500')
  await until('the last line', async () => {
    return (await swarm.tasks(daemon)).some(({ Status }) => Status.State === 'complete')
  })
  const lines = await skeinOk(daemon, 'service', 'logs', '--raw', '--tail=1000000000', 'long')
  t.true(lines === generate(100_500, (index) => index + 1).join('\n'), lines.slice(0, 100))
  await skeinOk(daemon, 'service', 'rm', 'long')
})

// This test bypasses the daemon, which would spend minutes writing a million files before it
// reached the limit.
test.serial('the cp archive reader rejects the 1,000,001st entry (long)', async (t) => {
  const program = [process.execPath, join(import.meta.dirname, 'many-entries.ts')]
  const caps = ['--core=0', MEMORY_CAP, `--cpu=${FILL_CPU_SECONDS}`]
  const { stdout, stderr } = await run('prlimit', [...caps, ...program], { timeoutMs: 300_000 })
  t.regex(stderr, /more than 1000000 entries/)
  t.is(stdout, '1000000')
})

for (const [title, [make, expected]] of Object.entries(STACKS)) {
  test.serial(`the CLI rejects a stack file with ${title}`, async (t) => {
    const [path, content] = [join(swarm.directory, 'stack.yml'), make()]
    writeFileSync(path, typeof content === 'string' ? content : '')
    if (typeof content === 'number') truncateSync(path, content)
    const host = `unix://${daemon.socket}`
    t.regex(await cliError('--host', host, 'stack', 'deploy', '-c', path, 'large'), expected)
  })
}

test.serial('the daemon rejects a socket path that is too long', async (t) => {
  const data = join(swarm.directory, 'other')
  const paths = ['--data-dir', data, '--socket', join(data, 'x'.repeat(108))]
  const addresses = ['--listen-addr', `127.${SUBNET}.0.2:2377`, '--registry-listen', 'off']
  t.regex(await cliError('daemon', ...paths, ...addresses), /longer than 107 bytes/)
})

test.serial(
  'the rejected requests changed nothing, and the daemon still accepts changes',
  async (t) => {
    limitResources(FILL_CPU_SECONDS)
    t.deepEqual(await captureState(), initialState)
    await skeinOk(daemon, 'service', 'scale', '--detach', 'web=2')
    await swarm.untilRunning(daemon, 2)
  },
)
