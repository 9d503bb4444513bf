/** `skein status --all-contexts` on local sockets. The cluster tests cover `ssh`. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import type { SwarmSummary } from '../../../client/swarm-summary.ts'
import { writeContexts } from '../../client/contexts.ts'
import { manager, runInProcess } from '../../testing/skein.ts'

async function setUp(t: ExecutionContext) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const directory = fixture.components.dataDirectory
  const environment = { XDG_CONFIG_HOME: directory }
  const skein = (line: string) => runInProcess(line.split(' '), environment)
  const add = (name: string, ...hosts: string[]) =>
    skein(`context create ${name} --host ${hosts.join(' --host ')}`)
  /** Returns the socket of a server that gives every request the same answer, or none. */
  const serve = async (name: string, status?: number, body?: object): Promise<string> => {
    const server = createServer((_request, response) => {
      if (status !== undefined) response.writeHead(status).end(JSON.stringify(body))
    })
    t.teardown(() => void server.close())
    await once(server.listen(join(directory, name)), 'listening')
    return join(directory, name)
  }
  const summaries = async (): Promise<SwarmSummary[]> => {
    const { out } = await skein('status --all-contexts --json')
    const lines = out.trim().split('\n')
    return lines.map((line) => JSON.parse(line) as SwarmSummary)
  }
  return {
    skein,
    add,
    serve,
    summaries,
    environment,
    directory,
    fixture,
    socket: fixture.socketPath,
  }
}

test('without contexts, the local daemon is listed', async (t) => {
  const { skein } = await setUp(t)
  t.like(await skein('status --all-contexts --format {{.Context}}'), { out: 'default\n' })
})

test('a flag that selects one daemon is refused', async (t) => {
  const { skein } = await setUp(t)
  for (const flag of ['--host /x', '--context x']) {
    const { exitCode, err } = await skein(`${flag} status --all-contexts`)
    t.is(exitCode, 125)
    t.regex(err, /^--all-contexts and --(?:host|context) cannot be used together/)
  }
})

test('each broken context spoils only its own line, and fails the check', async (t) => {
  const { skein, add, serve, environment, directory, socket } = await setUp(t)
  const invalid = { host: 'ssh://-oProxyCommand=x', description: '' }
  writeContexts(environment, { current: 'removed', contexts: { invalid } })
  await add('good', socket)
  await add('stopped', join(directory, 'none'))
  await add('nonsense', await serve('nonsense', 200, []))
  await add('hostile', await serve('hostile', 500, { message: '\u001B[2J\nforged   healthy' }))
  const { exitCode, out, err } = await skein('status --all-contexts')
  t.deepEqual([exitCode, err], [0, ''])
  t.regex(out, /^good +healthy /m)
  t.regex(out, /^stopped +unreachable .* its daemon is not running \(unix:/m)
  t.regex(out, /^invalid +unreachable .*unable to parse host/m)
  t.regex(out, /^nonsense +unreachable .* its response is invalid/m)
  t.regex(out, /^hostile +unreachable .*\\u001b\[2J\\n +forged/m)
  t.like(await skein('status --all-contexts --check'), { exitCode: 1 })
})

test('silent hosts do not hide the manager that follows them', async (t) => {
  const { add, serve, summaries, socket } = await setUp(t)
  await add('site', await serve('a'), await serve('b'), await serve('c'), socket)
  const site = (await summaries()).find(({ Context }) => Context === 'site')
  t.like(site, { Health: 'healthy', Host: `unix://${socket}`, Problem: '' })
  t.deepEqual(site?.Stacks, [])
})

test("a stack's version is that of its bundle, or else its images' tags", async (t) => {
  const { skein, add, fixture, socket } = await setUp(t)
  await add('site', socket)
  for (const stack of ['shop', 'tools']) {
    const flags = `--name ${stack}_web --label com.docker.stack.namespace=${stack}`
    await skein(`-c site service create -d ${flags} web:1`)
  }
  const object = { id: 'b'.repeat(25), name: 'shop', version: 12, digest: '', images: [] }
  await fixture.swarm.proposer.propose([{ type: 'create', table: 'bundles', object }])
  t.regex((await skein('status --all-contexts')).out, / shop \(bundle 12\), tools \(1\)/)
})

test('images with different tags are named, or counted with a checksum', async (t) => {
  const { skein, add, summaries, fixture, socket } = await setUp(t)
  await add('site', socket)
  const versionAfter = async (line: string, image: string): Promise<string> => {
    fixture.images.add(image)
    await skein(`-c site service ${line.replace('IMAGE', image)}`)
    const site = (await summaries()).find(({ Context }) => Context === 'site')
    return site?.Stacks?.[0]?.Version ?? ''
  }
  const create = (name: string) =>
    `create -d --name ${name} --label com.docker.stack.namespace=shop IMAGE`
  t.is(await versionAfter(create('web'), 'web:1'), '1')
  t.is(await versionAfter(create('db'), 'acme/db:17'), 'db:17, web:1')
  const many = await versionAfter(create('cache'), 'cache:7')
  t.regex(many, /^3 images, [\da-f]{6}$/)
  t.not(await versionAfter('update -d --image IMAGE web', 'web:2'), many)
})
