/** Tests the routes for posted stacks against an API server, with the real loader process. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { StackPlanJson } from '../../api/stacks/plan-json.ts'
import type { StackRequestJson } from '../../api/stacks/stack-json.ts'
import { open, send, type TestResponse } from '../../api/testing/client.ts'
import type { ApiFixture } from '../../api/testing/fixture.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { until } from '../../base/testing/until.ts'
import { manager, runInProcess } from '../../cli/testing/skein.ts'
import { LazyStacks } from '../lazy-stacks.ts'

interface Setup {
  readonly fixture: ApiFixture
  readonly stacks: LazyStacks
  readonly post: (action: string, body: unknown) => Promise<TestResponse>
  readonly serviceNames: () => string[]
}

async function setUp(t: ExecutionContext, clock = systemClock, format?: number): Promise<Setup> {
  const stacks = new LazyStacks({ clock, log: silentLogger })
  const fixture = await manager(
    {
      stacks,
      callers: { identify: () => ({ user: 'ann', access: 'change' }) },
    },
    format,
  )
  t.teardown(async () => {
    await fixture.close()
    await stacks[Symbol.asyncDispose]()
  })
  return {
    fixture,
    stacks,
    post: (action, body) =>
      send(fixture.socketPath, { method: 'POST', path: `/skein/stacks/shop/${action}`, body }),
    serviceNames: () =>
      fixture.swarm.store
        .list('services')
        .map(({ spec }) => spec.Name)
        .toSorted(),
  }
}

function messageOf(response: TestResponse): string {
  return (response.json() as { message: string }).message
}

const WEB = 'services:\n  web:\n    image: web:1\n'

const SHOP = `${WEB}    depends_on: [db]
    ipc: host
  db:
    image: web:1
    environment: [PASSWORD]
    secrets: [key]
secrets:
  key: {environment: KEY}
`
const shop = (password: string): StackRequestJson => ({
  Content: SHOP,
  Variables: { PASSWORD: password, KEY: 'hunter-key' },
})

test.serial('a plan matches the dry run of the CLI and changes nothing', async (t) => {
  const { fixture, post, serviceNames } = await setUp(t)
  const directory = await mkdtemp(join(tmpdir(), 'skein-posted-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const file = join(directory, 'stack.yml')
  await writeFile(file, SHOP)
  const cli = await runInProcess(['stack', 'deploy', '--dry-run', '--json', '-c', file, 'shop'], {
    SKEIN_HOST: `unix://${fixture.socketPath}`,
    ...shop('a').Variables,
  })
  const { Notices, ...prediction } = (await post('plan', shop('a'))).json() as StackPlanJson
  t.deepEqual(prediction, JSON.parse(cli.out))
  t.is(prediction.Objects.length, 4)
  t.deepEqual(Notices, ['Ignoring unsupported options: ipc (web). To apply ipc, use skein deploy.'])
  t.deepEqual(serviceNames(), [])
})

test.serial(
  'a deployment streams its progress, is audited, and never returns a secret',
  async (t) => {
    const { fixture, post, serviceNames } = await setUp(t)
    const first = await post('deploy', shop('hunter-old'))
    const lines = first.text
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown)
    t.deepEqual(lines.slice(0, 3), [
      { warning: 'Ignoring unsupported options: ipc (web). To apply ipc, use skein deploy.' },
      { status: 'Creating network shop_default' },
      { status: 'Creating secret shop_key' },
    ])
    t.deepEqual(lines.at(-1), { status: 'Deployed stack shop', done: true })
    t.deepEqual(serviceNames(), ['shop_db', 'shop_web'])
    const audit = await send(fixture.socketPath, { path: '/skein/audit' })
    t.regex(audit.text, /"User":"ann".*"Command":"stack deploy"/)

    const plan = await post('plan', shop('hunter-new'))
    t.regex(plan.text, /Env\.PASSWORD/)
    const pruned = await post('deploy', { Content: WEB, Prune: true })
    t.deepEqual(serviceNames(), ['shop_web'])
    for (const { text } of [first, plan, pruned]) t.notRegex(text, /hunter/)
  },
)

/** Deploys `SHOP` up to its first service, whose creation waits until `resume` is called. */
async function startStalled({ fixture }: Setup): Promise<{
  readonly resume: () => void
  readonly reply: Awaited<ReturnType<typeof open>>
}> {
  const [reached, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const { proposer } = fixture.swarm
  const propose = proposer.propose.bind(proposer)
  proposer.propose = async (actions, options) => {
    if (actions.some((action) => 'table' in action && action.table === 'services')) {
      reached.resolve()
      await resumed.promise
    }
    return await propose(actions, options)
  }
  const reply = await open(fixture.socketPath, {
    method: 'POST',
    path: '/skein/stacks/shop/deploy',
    body: shop('a'),
  })
  await reached.promise
  return { resume: resumed.resolve, reply }
}

test.serial(
  'a deployment finishes after its client disconnects, and in format 4 excludes a second one',
  async (t) => {
    const setup = await setUp(t, systemClock, 4)
    const { resume, reply } = await startStalled(setup)
    reply.destroy()
    const second = await setup.post('deploy', shop('a'))
    t.is(second.status, 409)
    resume()
    await until(() => setup.serviceNames().length === 2)
    t.deepEqual(setup.serviceNames(), ['shop_db', 'shop_web'])
  },
)

test.serial('in format 4, a shutdown ends a deployment with an error line', async (t) => {
  const setup = await setUp(t, systemClock, 4)
  const { resume, reply } = await startStalled(setup)
  const closed = setup.stacks[Symbol.asyncDispose]()
  resume()
  await closed
  const lines = (await reply.setEncoding('utf8').toArray()).join('').trim().split('\n')
  t.regex(lines.at(-1) ?? '', /"error":"the daemon is stopping/)
  t.deepEqual(setup.serviceNames(), ['shop_db'])
})

test.serial('a dependency that times out ends a deployment with an error line', async (t) => {
  let nowMs = 0
  const { post, serviceNames } = await setUp(
    t,
    {
      ...systemClock,
      wallMs: () => (nowMs += 150_000),
    },
    4,
  )
  const Content = `${WEB}    depends_on: {db: {condition: service_healthy}}
  db: {image: "web:1", deploy: {placement: {constraints: [node.id==x]}}}`
  const { text } = await post('deploy', { Content })
  t.regex(text, /"error":"Timed out.*Not deployed: shop_web/)
  t.deepEqual(serviceNames(), ['shop_db'])
})

test.serial('bad requests get status 400 with the reason, and deploy nothing', async (t) => {
  const { fixture, post, serviceNames } = await setUp(t)
  const missing = await post('deploy', {
    Content: `${WEB}    ipc: host\n    secrets: [key]\nsecrets:\n  key: {external: true}\n`,
  })
  t.is(missing.status, 400)
  t.regex(messageOf(missing), /^stack\.yml:7: secrets\.key: secret "key" not found/)
  t.regex(messageOf(await post('plan', { Content: WEB, prune: true })), /^request body: expected/)
  t.regex(messageOf(await post('plan', { Content: '#'.repeat(600_000) })), /larger than 512 KiB/)
  const named = await send(fixture.socketPath, {
    method: 'POST',
    path: '/skein/stacks/a%20b/plan',
    body: { Content: WEB },
  })
  t.regex(messageOf(named), /^invalid stack name "a b"/)
  fixture.swarm.setControlAvailable(false)
  t.regex(messageOf(await post('plan', { Content: WEB })), /not a swarm manager/)
  t.deepEqual(serviceNames(), [])
})

test.serial('a file that exhausts the memory of the loader is refused', async (t) => {
  const { post } = await setUp(t)
  const response = await post('plan', {
    Content: `${WEB}    ports:\n${'      - 1-65535\n'.repeat(2000)}`,
  })
  t.is(response.status, 400)
  t.regex(messageOf(response), /^stack\.yml: loading it takes more than 30 s or 64 MiB/)
})

test.serial('a plan says which privileges and devices a service would gain', async (t) => {
  const { post } = await setUp(t)
  const Content = `${WEB}    privileged: true\n    devices: [/dev/ttyUSB0]\n`
  const warnings = async () => ((await post('plan', { Content })).json() as StackPlanJson).Warnings
  await post('deploy', { Content: WEB })
  const [privileged, device, ...others] = await warnings()
  t.is(privileged, 'Service shop_web will be privileged, with full access to its nodes')
  t.regex(device ?? '', /^Service shop_web will get the device \/dev\/ttyUSB0/)
  t.regex(others.join(), /assumes that no node has the device \/dev\/ttyUSB0/)
  await post('deploy', { Content })
  t.notRegex((await warnings()).join(), /privileged|device/)
})

test.serial('a plan warns if a service would lose sight of its data', async (t) => {
  const { post } = await setUp(t)
  const mounting = (source: string) => ({ Content: `${WEB}    volumes: ['${source}:/data']\n` })
  await post('deploy', mounting('/srv/old'))
  const { Warnings } = (await post('plan', mounting('/srv/new'))).json() as StackPlanJson
  t.regex(Warnings.join('\n'), /shop_web[^]*\/srv\/old/)
})
