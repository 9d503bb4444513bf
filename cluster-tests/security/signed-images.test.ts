/** Signs images with `skein trust`, and checks what a manager and a worker then run. */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import ava from 'ava'
import { SKEIN, api, run, until } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { runInProcess } from '../../src/cli/testing/skein.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { CLOCK_AT_1970, FROM_SOURCES } from '../harness/wrong-clock.ts'

const test = ava.serial
const cosignTest = testRequiring('cosign').serial

const swarm = new TestSwarm(2, 230, [{}, { env: CLOCK_AT_1970, program: FROM_SOURCES }])
const [manager, worker] = [swarm.node(0), swarm.node(1)]
const path = (...names: readonly string[]): string => join(swarm.directory, ...names)

/** Runs a command in this process, which is much faster than starting the CLI. */
function attempt(line: string): ReturnType<typeof runInProcess> {
  return runInProcess(line.split(' '), {
    HOME: swarm.directory,
    SKEIN_HOST: `unix://${manager.socket}`,
  })
}

async function succeed(line: string): Promise<string> {
  const { exitCode, out, err } = await attempt(line)
  if (exitCode !== 0) throw new Error(`${line}: ${out}${err}`)
  return out
}

async function refusal(line: string): Promise<string> {
  const { exitCode, err } = await attempt(line)
  if (exitCode === 0) throw new Error(`${line}: was not refused`)
  return err
}

/** Loads an image with distinct content, and returns its reference with the digest. */
async function load(tag: string, content: string): Promise<string> {
  const output = path('image.tar')
  const { digest } = await makeDemoImage({ output, tag, content: Buffer.from(content) })
  await succeed(`image load --input ${output}`)
  return `${tag}@${digest}`
}

const CREATE = 'service create --detach --constraint node.role==worker --name'

ava.before(async () => {
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  const host = ['--host', `unix://${manager.socket}`]
  const trustDirectory = ['--trust-dir', path('.config/skein/trust')]
  const { code, stderr } = await run(SKEIN, [...host, 'trust', 'init', ...trustDirectory])
  if (code !== 0) throw new Error(stderr)
  writeFileSync(path('policy.yml'), 'admission:\n  signatures: enforce\n')
  await succeed(`policy apply ${path('policy.yml')}`)
})

ava.after.always(() => swarm[Symbol.asyncDispose]())

test('unsigned, tampered, replayed and revoked images are refused with the reason', async (t) => {
  const first = await load('web:1', 'first')
  t.regex(await refusal(`${CREATE} web web:1`), /signatures.*not signed in the trust repository/s)

  await succeed('trust sign web:1')
  await succeed(`trust export ${path('old')}`)
  await succeed(`${CREATE} old --constraint node.labels.ready==yes web:1`)
  await load('web:1', 'second')
  t.regex(await refusal(`${CREATE} web web:1`), /does not match the signed digest/)

  await succeed('trust sign web:1')
  t.regex(await refusal(`${CREATE} web ${first}`), /is superseded.*cannot be replayed/)
  t.regex(await refusal(`trust import ${path('old')}`), /older metadata cannot be replayed/)

  await succeed(`trust revoke --reason leak ${first}`)
  t.regex(await refusal(`${CREATE} web ${first}`), /was revoked on .* \(leak\)/)

  // The manager admitted this service before the revocation, so only the worker can refuse it.
  await succeed('node update --label-add ready=yes n2')
  const error = await until('the worker to refuse the task', async () => {
    return (await swarm.tasks(manager)).find(({ Status }) => Status.State === 'rejected')?.Status
      .Err
  })
  t.regex(error, /was revoked on .* \(leak\)/)
  t.deepEqual(swarm.containerPids(), [])
  await succeed('service rm old')
})

cosignTest(
  'cosign accepts the repository after a rotation, but not if it is altered',
  async (t) => {
    const firstRoot = path('first-root.json')
    writeFileSync(firstRoot, readFileSync(path('.config/skein/trust/root.json')))
    const signed = await succeed(`trust sign other:1@sha256:${'a'.repeat(64)}`)
    await using server = createServer((request, response) => {
      readFile(path('mirror', decodeURIComponent(request.url ?? ''))).then(
        (content) => response.end(content),
        () => response.writeHead(404).end(),
      )
    }).listen(0, '127.230.0.1')
    await once(server, 'listening')
    const mirror = `http://127.230.0.1:${(server.address() as AddressInfo).port}`
    const initialize = (home: string): ReturnType<typeof run> =>
      run('cosign', ['initialize', '--mirror', mirror, '--root', firstRoot], {
        env: { HOME: path(home), TUF_ROOT: path(home) },
      })

    await succeed(`trust export ${path('mirror')}`)
    t.like(await initialize('before'), { code: 0 })
    await succeed('trust rotate --new-signer --new-root-keys 3')
    await succeed(`trust export ${path('mirror')}`)
    const rotated = await initialize('after')
    t.like(rotated, { code: 0 })
    t.regex(rotated.stdout, /"root\.json": \{\s+"version": 2/)
    const target = readFileSync(path('after/targets/images/docker.io/library/other:1'), 'utf8')
    t.is(`other:1@${target}`, signed)

    const targets = path('mirror/targets.json')
    writeFileSync(targets, readFileSync(targets, 'utf8').replace('a'.repeat(64), 'b'.repeat(64)))
    const altered = await initialize('altered')
    t.like(altered, { code: 1 })
    t.regex(altered.stderr, /^Error: .*targets\.json.*(hash|sha256)/im)
  },
)

test('a signed image starts, and restarts on a lone node whose clock says 1970', async (t) => {
  await load('app:1', 'app')
  await succeed('trust sign app:1')
  await succeed(`${CREATE} app app:1`)
  await swarm.untilRunning(manager, 1)
  const before = swarm.containerPids([worker])

  await manager.kill()
  await swarm.cutPower(worker)
  await worker.start()
  const { SystemTime } = (await api(worker.socket, 'GET', '/info')) as { SystemTime: string }
  t.regex(SystemTime, /^1970-/)
  const pids = await until('the task to restart', () => {
    const started = swarm.containerPids([worker]).filter((pid) => !before.includes(pid))
    return Promise.resolve(started.length > 0 && started)
  })
  t.is(pids.length, 1)
})
