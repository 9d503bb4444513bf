/**
 * The limits of `docs/reference/limits.md`, on a daemon and a CLI that the kernel ends when they take too much
 * memory or processor time. Each refusal names its limit, and the daemon's service goes on.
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
import { REQUESTS, STACKS, many } from './oversized-inputs.ts'
import type { Call } from './oversized-inputs.ts'

const SUBNET = 118
const PORT = 8118
const REGISTRY = `127.${SUBNET}.0.1:5000`
/** Writable memory beyond what an idle Node reserves, most of which it never touches. */
const MEMORY_MIB = 512
/** Processor time for one refusal, for a whole command, and for the requests that fill a limit up. */
const REFUSAL_S = 10
const COMMAND_S = 20
const FILLING_S = 60
const TICKS_PER_S = 100

const swarm = new TestSwarm(1, SUBNET, [{ env: { SKEIN_REGISTRY_LISTEN: REGISTRY } }])
const daemon = swarm.node(0)
const idle = execFileSync(process.execPath, ['-p', 'fs.readFileSync("/proc/self/status", "utf8")'])
const MEMORY_CAP = `--data=${Number(/VmData:\s+(\d+)/.exec(String(idle))?.[1]) * 1024 + MEMORY_MIB * 2 ** 20}`
let before: unknown

function usedSeconds(): number {
  const fields = readFileSync(`/proc/${daemon.pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_S
}

/** Caps the daemon's memory, and its processor time from now on. */
function cap(seconds: number): void {
  const time = `--cpu=${Math.ceil(usedSeconds()) + seconds}:`
  execFileSync('prlimit', [`--pid=${daemon.pid}`, '--core=0', MEMORY_CAP, time])
}

/** What the CLI says when it fails under the caps. */
async function complaint(...words: readonly string[]): Promise<string> {
  const caps = ['--core=0', MEMORY_CAP, `--cpu=${COMMAND_S}`]
  const { code, stderr } = await run('prlimit', [...caps, SKEIN, ...words])
  if (code !== 1) throw new Error(`exit ${code}: ${stderr}`)
  return stderr
}

/** The answer for a client that sends everything before it reads, as those in Python do. */
async function answerTo([line, content]: Call): Promise<string> {
  const body = content instanceof Uint8Array ? content : json(content)
  const socket = connect(daemon.socket).pause()
  await new Promise((sent, fail) => {
    socket.once('error', fail)
    socket.write(`${line} HTTP/1.1\r\nHost: skein\r\nConnection: close\r\n`)
    socket.write(`Content-Length: ${body.length}\r\n\r\n`)
    socket.write(body, sent)
  })
  return text(socket)
}

async function holdings(): Promise<unknown> {
  const paths = ['/services', '/secrets', '/configs', '/networks', '/images/json']
  const lists = await Promise.all(paths.map((path) => api(daemon.socket, 'GET', path)))
  return {
    lists,
    pids: pids(await swarm.running(daemon)),
    page: await fetchText(daemon.host, PORT),
  }
}

function refuses(title: string, refusal: RegExp, ask: () => Promise<string>): void {
  test.serial(`the daemon refuses ${title}`, async (t) => {
    const start = usedSeconds()
    cap(REFUSAL_S)
    t.regex(await ask(), refusal)
    t.log(`${(usedSeconds() - start).toFixed(2)} s of processor time`)
  })
}

/** Takes all of `limit` places, and gives the answer to one more. */
async function oneMore(limit: number, take: (index: number) => Promise<string>): Promise<string> {
  cap(FILLING_S)
  for (let index = 0; index < limit; index += 1) {
    const answer = await take(index)
    if (!/^(HTTP\S+ )?20\d /.test(answer)) throw new Error(`number ${index + 1}: ${answer}`)
  }
  cap(REFUSAL_S)
  return take(limit)
}

test.before(async () => {
  await swarm.start()
  await swarm.form(1)
  await createWeb(swarm, 1, PORT)
  before = await holdings()
})

test.after.always(() => swarm[Symbol.asyncDispose]())

for (const [title, [make, refusal]] of Object.entries(REQUESTS)) {
  refuses(title, refusal, () => answerTo(make()))
}

refuses('the 257th one-time token', /the limit of 256 unused/, () =>
  oneMore(256, () => answerTo(['POST /skein/swarm/join-tokens', { Role: 'worker' }])),
)

refuses('the 1,001st blob without a manifest', /1000 blobs wait/, async () => {
  const headers = { Authorization: `Bearer ${await skeinOk(daemon, 'registry', 'password')}` }
  return oneMore(1_000, async (index) => {
    const body = json(index)
    const url = `http://${REGISTRY}/v2/large/blobs/uploads/?digest=${sha256(body)}`
    const answer = await fetch(url, { method: 'POST', headers, body })
    return `${answer.status} ${await answer.text()}`
  })
})

// The user of the test before has a password already.
refuses('the 1,001st user of its registry', /at most 1000 users are allowed/, () =>
  oneMore(999, (index) => answerTo(['POST /skein/registry/password', { User: `u${index}` }])),
)

/** Starts a program in the container of `web`; the last answer. */
async function exec(wishes: object): Promise<string> {
  const made = await answerTo(['POST /containers/web.1/exec', wishes])
  const id = /"Id":"(\w+)"/.exec(made)?.[1]
  return id === undefined ? made : answerTo([`POST /exec/${id}/start`, { Detach: true }])
}

// The user is looked up at the start: a program that fails there must not keep its place.
refuses('the 1,001st program of exec (long)', /1000 programs run/, async () => {
  const Cmd = ['sleep', '3600']
  const failed = await exec({ Cmd, User: 'unknown' })
  return failed.includes(' 200 ') ? failed : oneMore(1_000, () => exec({ Cmd }))
})

test.serial('a --tail beyond the length of the log gives every line', async (t) => {
  cap(FILLING_S)
  const create = ['service', 'create', '--detach', '--name=long', '--restart-condition=none']
  await skeinOk(daemon, ...create, IMAGE, 'seq', '100500')
  await until('the last line', async () => {
    return (await swarm.tasks(daemon)).some(({ Status }) => Status.State === 'complete')
  })
  const lines = await skeinOk(daemon, 'service', 'logs', '--raw', '--tail=1000000000', 'long')
  t.true(lines === many(100_500, (index) => index + 1).join('\n'), lines.slice(0, 100))
  await skeinOk(daemon, 'service', 'rm', 'long')
})

// Without the daemon, which would first write a million files for minutes.
test.serial('the reader of cp refuses the 1,000,001st entry (long)', async (t) => {
  const program = [process.execPath, join(import.meta.dirname, 'many-entries.ts')]
  const caps = ['--core=0', MEMORY_CAP, `--cpu=${FILLING_S}`]
  const { stdout, stderr } = await run('prlimit', [...caps, ...program], { timeoutMs: 300_000 })
  t.regex(stderr, /more than 1000000 entries/)
  t.is(stdout, '1000000')
})

for (const [title, [make, refusal]] of Object.entries(STACKS)) {
  test.serial(`the CLI refuses a stack file with ${title}`, async (t) => {
    const [path, content] = [join(swarm.directory, 'stack.yml'), make()]
    writeFileSync(path, typeof content === 'string' ? content : '')
    if (typeof content === 'number') truncateSync(path, content)
    const host = `unix://${daemon.socket}`
    t.regex(await complaint('--host', host, 'stack', 'deploy', '-c', path, 'large'), refusal)
  })
}

test.serial('a daemon refuses a long path for its socket', async (t) => {
  const data = join(swarm.directory, 'other')
  const places = ['--data-dir', data, '--socket', join(data, 'x'.repeat(108))]
  const addresses = ['--listen-addr', `127.${SUBNET}.0.2:2377`, '--registry-listen', 'off']
  t.regex(await complaint('daemon', ...places, ...addresses), /longer than 107 bytes/)
})

test.serial('after all refusals nothing has changed, and the daemon takes changes', async (t) => {
  cap(FILLING_S)
  t.deepEqual(await holdings(), before)
  await skeinOk(daemon, 'service', 'scale', '--detach', 'web=2')
  await swarm.untilRunning(daemon, 2)
})
