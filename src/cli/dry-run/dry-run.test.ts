/** Tests `--dry-run` against an API server whose store belongs to a fake swarm of three nodes. */
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { dirname, join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../../api/testing/fixture.ts'
import { SwarmError } from '../../base/errors.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { ApiClient } from '../../client/connection.ts'
import { update as updateNode } from '../commands/node/node-change.ts'
import { scale } from '../commands/service/service-change.ts'
import { create } from '../commands/service/service-create.ts'
import { rebalance } from '../commands/service/service-rebalance.ts'
import { rollback, update } from '../commands/service/service-update.ts'
import { deploy } from '../commands/stack.ts'
import type { Command } from '../parser/command.ts'
import { parseArguments } from '../parser/parse-arguments.ts'
import { manager } from '../testing/skein.ts'
import { withoutEncryption } from '../testing/without-encryption.ts'

interface Result {
  readonly exitCode: number
  readonly out: string
  readonly err: string
}

async function runAt(socketPath: string, command: Command, line: string): Promise<Result> {
  let [out, err] = ['', '']
  const write = (text: string): void => void (out += text)
  const writeError = (text: string): void => void (err += text)
  const context = {
    client: new ApiClient(`unix://${socketPath}`, 'test'),
    console: { isTerminal: false, columns: 80, write, writeError },
    environment: {},
    now: () => 0,
    interruption: () => new AbortController().signal,
  }
  const exitCode = await command.run(context, parseArguments(command, line.split(' ')))
  return { exitCode, out, err }
}

interface Fixture {
  readonly api: ApiFixture
  readonly swarm: FakeSwarm
  /** Runs a command for real, and lets the swarm settle. */
  readonly apply: (command: Command, line: string) => Promise<Result>
  /** Runs a command with `--dry-run`, and checks that nothing is written. */
  readonly dryRun: (command: Command, line: string) => Promise<Result>
  /** Writes a stack file and resolves to the arguments that deploy it. */
  readonly stack: (text: string) => Promise<string>
}

async function setUp(t: ExecutionContext): Promise<Fixture> {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.write([
    { type: 'create', table: 'managerKeys', object: { id: 'n0', box: new Uint8Array() } },
  ])
  const encryption = withoutEncryption(swarm)
  const api = await manager({
    context: () => ({ nodeId: 'n0', ...encryption }),
    replica: encryption,
  })
  t.teardown(() => api.close())
  return {
    api,
    swarm,
    async apply(command, line) {
      const result = await runAt(api.socketPath, command, line)
      await swarm.settle(500)
      return result
    },
    async dryRun(command, line) {
      const { index } = swarm.store
      try {
        return await runAt(api.socketPath, command, `--dry-run ${line}`)
      } finally {
        t.is(swarm.store.index, index)
      }
    },
    async stack(text) {
      const path = join(dirname(api.socketPath), 'stack.yml')
      await writeFile(path, text)
      return `-d -c ${path} shop`
    },
  }
}

const lines = (...text: readonly string[]): string => `${text.join('\n')}\n`
const FOOTER = 'This was a dry run; nothing was changed.'

test('a new service is shown with the tasks that start and those that fit nowhere', async (t) => {
  const { dryRun } = await setUp(t)
  const flags = '--name web --replicas 5 --reserve-cpu 3 web:1'
  const reason = 'no suitable node (insufficient resources on 3 nodes: cannot reserve 3 CPUs)'
  t.deepEqual(await dryRun(create, flags), {
    exitCode: 10,
    err: '',
    out: lines(
      'Create service web',
      '  start    web.1 on host-n0',
      '  start    web.2 on host-n1',
      '  start    web.3 on host-n2',
      `  pending  web.4, web.5: ${reason}`,
      '',
      `Tasks: 3 to start, 2 pending. ${FOOTER}`,
    ),
  })
  const { exitCode, out } = await dryRun(create, '--json --name web --reserve-cpu 9 web:1')
  t.is(exitCode, 10)
  t.deepEqual(JSON.parse(out), {
    Changed: true,
    Complete: true,
    Objects: [{ Action: 'create', Kind: 'service', Name: 'web', Fields: [] }],
    Services: [
      {
        Name: 'web',
        Tasks: [{ Action: 'pending', Slot: 1, Reason: reason.replace('3 CPUs', '9 CPUs') }],
        OutdatedTasks: 0,
      },
    ],
    UnrelatedTasks: 0,
    Warnings: [],
  })
})

test('a rebalance is shown with its moves, and changes nothing once the service is even', async (t) => {
  const { swarm, apply, dryRun } = await setUp(t)
  swarm.setAvailability('n2', 'pause')
  await apply(create, '-d --name web --replicas 4 --update-monitor 100ms web:1')
  swarm.setAvailability('n2', 'active')
  t.deepEqual(await dryRun(rebalance, 'web'), {
    exitCode: 10,
    err: '',
    out: lines(
      'Service web',
      '  move     web.3 from host-n0 to host-n2',
      '',
      `Tasks: 1 to move. ${FOOTER}`,
    ),
  })
  await apply(rebalance, '-d web')
  t.deepEqual(await dryRun(rebalance, 'web'), { exitCode: 0, err: '', out: 'No changes.\n' })
})

test('the output stays short for a large service on many nodes', async (t) => {
  const { swarm, dryRun } = await setUp(t)
  for (let number = 3; number < 12; number += 1) swarm.addNode(`n${number}`)
  await swarm.settle()
  const { out } = await dryRun(create, '--name web --replicas 200 web:1')
  const start = '  start    200 tasks on host-n0, host-n1, host-n2 and 9 more'
  t.is(out, lines('Create service web', start, '', `Tasks: 200 to start. ${FOOTER}`))
})

test('an update exits with 10 if a spec or a task would change, and otherwise with 0', async (t) => {
  const { apply, dryRun } = await setUp(t)
  await apply(create, '-d --name web --replicas 2 -e KEY=old web:1')
  t.deepEqual(await dryRun(update, '--image web:1 --env-add KEY=old web'), {
    exitCode: 0,
    out: 'No changes.\n',
    err: '',
  })
  t.like(await dryRun(scale, 'web=2'), { exitCode: 0 })
  t.like(await dryRun(update, '--label-add tier=front web'), {
    exitCode: 10,
    out: lines(
      'Update service web',
      '  + Labels.tier: front',
      '',
      `No task would change. ${FOOTER}`,
    ),
  })
  t.like(await dryRun(update, '--env-add KEY=new web'), {
    exitCode: 10,
    out: lines(
      'Update service web',
      '  ~ Env.KEY: (hidden) -> (hidden)',
      '  replace  web.1 on host-n0',
      '  replace  web.2 on host-n1',
      '',
      `Tasks: 2 to replace. ${FOOTER}`,
    ),
  })
  t.regex((await dryRun(scale, 'web=1')).out, /Replicas: 2 -> 1\n {2}stop {5}web\.2 on host-n1\n/)
  await apply(scale, '-d web=3')
  t.regex((await dryRun(rollback, 'web')).out, /Replicas: 3 -> 2\n {2}stop {5}web\.3 on host-n2\n/)
})

test('an update that no node can run is shown to stall without stopping a task', async (t) => {
  const { apply, dryRun } = await setUp(t)
  await apply(create, '-d --name web --replicas 3 web:1')
  t.is(
    (await dryRun(update, '--reserve-cpu 9 web')).out,
    lines(
      'Update service web',
      '  + Resources.Reservations.CPUs: 9',
      '  pending  web.1: no suitable node (insufficient resources on 3 nodes: cannot reserve 9 CPUs)',
      '  warning  the update would not finish: 3 tasks would keep the old spec',
      '',
      `Tasks: 1 pending. ${FOOTER}`,
    ),
  )
})

test('a drain shows the tasks that move, stop and wait, and the data left behind', async (t) => {
  const { apply, dryRun } = await setUp(t)
  await apply(create, '-d --name db --mount src=data,dst=/data web:1')
  await apply(create, '-d --name agent --mode global web:1')
  await apply(create, '-d --name cam --constraint node.id==n0 web:1')
  t.is(
    (await dryRun(updateNode, '--availability drain n0')).out,
    lines(
      'Update node host-n0',
      '  ~ Availability: active -> drain',
      'Service agent',
      '  stop     1 task on host-n0',
      'Service cam',
      '  stop     cam.1 on host-n0',
      '  pending  cam.1: no suitable node (scheduling constraints not satisfied on 2 nodes; ' +
        '1 node not available for new tasks)',
      'Service db',
      '  move     db.1 from host-n0 to host-n1',
      '  warning  db.1 would leave volume data behind on host-n0',
      '',
      `Tasks: 1 to move, 2 to stop, 1 pending. ${FOOTER}`,
    ),
  )
  t.like(await dryRun(updateNode, '--availability active n0'), { exitCode: 0 })
})

const SHOP = `
services:
  db: {image: "web:1", deploy: {replicas: 2, resources: {reservations: {cpus: "3"}}}}
  web:
    image: web:1
    depends_on: [db]
    configs: [site]
    deploy: {replicas: 2, resources: {reservations: {cpus: "3"}}}
configs: {site: {file: stack.yml}}
`

test('a stack is shown with its new objects, and its services compete for room', async (t) => {
  const { apply, dryRun, stack } = await setUp(t)
  const shop = await stack(SHOP)
  const pending =
    '  pending  shop_web.2: no suitable node (insufficient resources on 3 nodes: cannot reserve 3 CPUs)'
  t.is(
    (await dryRun(deploy, shop)).out,
    lines(
      'Create network shop_default',
      'Create config shop_site',
      'Create service shop_db',
      '  start    shop_db.1 on host-n0',
      '  start    shop_db.2 on host-n1',
      'Create service shop_web',
      '  start    shop_web.1 on host-n2',
      pending,
      '',
      `Tasks: 3 to start, 1 pending. ${FOOTER}`,
    ),
  )
  await apply(deploy, shop)
  t.like(await dryRun(deploy, shop), {
    exitCode: 0,
    out: lines('Service shop_web', pending, '', 'No changes.'),
  })

  const pruned = await dryRun(
    deploy,
    `--prune ${await stack('services: {cache: {image: "web:1", secrets: [key]}}\nsecrets: {key: {file: stack.yml}}')}`,
  )
  t.regex(pruned.out, /^Remove service shop_db\n {2}stop {5}shop_db\.1 on host-n0\n/m)
  t.regex(pruned.out, /^Create secret shop_key\nCreate service shop_cache\n/m)
  t.regex(pruned.out, /^Tasks: 1 to start, 3 to stop\./m)
})

test('a stack can move two ports from one service to two others', async (t) => {
  const { apply, dryRun, stack } = await setUp(t)
  const service = (ports: string): string => `{image: "web:1", ports: [${ports}]}`
  await apply(deploy, await stack(`services: {z: ${service('"81:80", "82:80"')}}`))
  const moved = `services: {a: ${service('"81:80"')}, b: ${service('"82:80"')}, z: ${service('')}}`
  t.regex(
    (await dryRun(deploy, await stack(moved))).out,
    /^Tasks: 2 to start, 1 to (replace|move)\./m,
  )
})

test('a dry run with --build builds nothing, and assumes a new image', async (t) => {
  const { api, apply, dryRun, stack } = await setUp(t)
  const context = join(dirname(api.socketPath), 'app')
  await mkdir(context)
  await writeFile(join(context, 'Dockerfile'), 'FROM scratch\n')
  const shop = await stack('services: {web: {image: "web:1", build: app}}')
  await apply(deploy, shop)
  const { out, err } = await dryRun(deploy, `--build ${shop}`)
  t.is(err, 'A dry run builds nothing. It assumes new images for web.\n')
  t.regex(out, /^Tasks: 1 to replace\./m)
})

test('a dry run fails with the error of the real command', async (t) => {
  const { api, apply, dryRun, stack } = await setUp(t)
  await apply(create, '-d --name web -p 80:80 web:1')
  for (const [command, line] of [
    [create, '-d --name web web:1'],
    [create, '-d --name other --network missing web:1'],
    [update, '-d missing'],
    [rollback, '-d web'],
    [deploy, await stack('services: {web: {image: "web:1", ports: ["80:80"]}}')],
  ] as const) {
    t.deepEqual(
      await t.throwsAsync(dryRun(command, line)),
      await t.throwsAsync(apply(command, line)),
    )
  }
  t.like(await dryRun(scale, 'web=2 missing=1'), { exitCode: 1, out: '' })
  api.swarm.leaderId = () => undefined
  await t.throwsAsync(dryRun(scale, 'web=2'), { message: /does not have a leader/ })
})

test('a deployment without a quorum does not blame the stack file', async (t) => {
  const { swarm, apply, stack } = await setUp(t)
  swarm.propose = () => Promise.reject(new SwarmError('NO_LEADER', 'no leader'))
  const { message } = await t.throwsAsync(
    apply(deploy, await stack('services: {web: {image: "web:1"}}')),
  )
  t.regex(message, /^The swarm does not have a leader/)
})

test('flags that suggest a dry run never make a change silently', async (t) => {
  const { apply } = await setUp(t)
  await t.throwsAsync(apply(create, '--json web:1'), { message: /only be used with --dry-run/ })
  t.regex((await apply(create, '-d web:1 --dry-run')).err, /^This is not a dry run/)
})

test('an older daemon receives no request that it could carry out', async (t) => {
  const { api } = await setUp(t)
  const requests: string[] = []
  const server = createServer((request, response) => {
    requests.push(`${request.method} ${request.url?.replace(/^\/v[\d.]+/, '')}`)
    request.resume()
    response.writeHead(404).end('{"message":"page not found"}')
  })
  const socketPath = `${api.socketPath}.old`
  await once(server.listen(socketPath), 'listening')
  t.teardown(() => void server.close())
  await t.throwsAsync(runAt(socketPath, create, '--dry-run web:1'), {
    message: /too old for --dry-run/,
  })
  t.deepEqual(requests, ['POST /skein/dry-run'])
})
