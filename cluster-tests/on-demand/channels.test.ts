/** Swarms of real daemons follow a channel through broken links, bad versions and elections. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { cpSync, mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import ava from 'ava'
import { SKEIN, api, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import {
  BUFFERED_BYTES_MAX,
  ChannelServer,
  Office,
  channelOf,
  shopStack,
} from '../harness/channels.ts'
import { stackState, untilChannel } from '../harness/channels.ts'
import { scrape } from '../harness/metrics.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const test = ava.serial

const EVERY_SECOND = '--schedule *~*~*~*~*~*'

const service = async ({ socket }: Daemon, name: string) =>
  (await api(socket, 'GET', `/services/shop_${name}`)) as ServiceJson

const environment = async (site: Daemon) =>
  (await service(site, 'web')).Spec.TaskTemplate.ContainerSpec.Env

async function lastIndex(site: Daemon): Promise<number> {
  return (await scrape(site)).value('skein_raft_last_index')
}

function untilResult(site: Daemon, pattern: RegExp) {
  return untilChannel(site, `the result ${pattern}`, ({ LastResult }) =>
    pattern.test(LastResult?.Message ?? ''),
  )
}

async function versionOf(office: Office, daemon: Daemon, file: string): Promise<string> {
  return (await office.succeed(daemon, `bundle inspect @${file} --format {{.Version}}`)).trim()
}

test('two swarms follow one channel through a cut download, a delta and bad files', async (t) => {
  await using swarm = new TestSwarm(3, 182)
  const [north, south, builder] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const sites = [north, south]
  const office = new Office(swarm.directory, builder)
  using server = await new ChannelServer(swarm.directory).start()
  using receiver = await WebhookReceiver.start('127.0.182.9')
  const sizeOf = (name: string): number => statSync(office.path(name)).size
  const everywhere = <T>(action: (site: Daemon) => Promise<T>) => Promise.all(sites.map(action))
  const untilOutcome = async (file: string, outcome: string) => {
    const pattern = new RegExp(`^version ${await versionOf(office, builder, file)} ${outcome}`)
    t.log((await everywhere((site) => untilResult(site, pattern)))[0]?.LastResult?.Message)
  }
  await Promise.all([swarm.start(), office.createKeys()])
  const content = randomBytes(4_000_000)
  await office.buildImage(content)
  await office.create('1', shopStack(1))
  await office.buildImage(Buffer.concat([content, randomBytes(10_000)]))
  await office.create('2', shopStack(2), { since: '1' })
  await office.create('3', shopStack(3, { web: 'exit 1', helper: 'new' }), { since: '2' })
  await office.create('4', shopStack(4))
  await office.publish('@stable @1.skein')
  cpSync(office.path('stable'), office.path('replay'), { recursive: true })
  await everywhere(async (site) => {
    await office.succeed(site, 'swarm init')
    await office.succeed(site, `alert add --for 1s --webhook ${receiver.origin}/`)
  })
  const follow = `bundle follow ${server.origin}/stable`
  const options = `--root @root.json --prune --timeout 15s --alert-after 1s ${EVERY_SECOND}`

  server.cutAfterBytes = 3_000_000
  await office.fail(north, `${follow} ${options} -e SITE=north -e TOKEN=north-token`)
  const { UnreachableSince } = await channelOf(north)
  await north.kill('SIGKILL')
  await north.start()
  await receiver.untilReceived({ kind: 'channel-unreachable' }, 90_000)
  t.like(await channelOf(north), { UnreachableSince })
  server.isDown = false
  await untilResult(north, /was applied/)
  t.log(
    `full bundle: ${sizeOf('1.skein')} bytes; served: ${server.served.map((each) => `${each.sentBytes} from ${each.offset}`).join(', ')}`,
  )
  t.true(server.takeBytes() <= sizeOf('1.skein') + BUFFERED_BYTES_MAX)
  await office.succeed(south, `${follow} ${options} -e SITE=south -e TOKEN=south-token`)
  t.deepEqual(await everywhere(environment), [['SITE=north'], ['SITE=south']])
  server.takeBytes()

  await office.publish('@canary @2.skein @2.delta')
  await office.publish('@stable --from @canary')
  await untilOutcome('2.delta', 'was applied')
  t.log(`delta: ${sizeOf('2.delta')} bytes for each site, instead of ${sizeOf('2.skein')}`)
  t.is(server.takeBytes(), 2 * sizeOf('2.delta'))

  const before = await everywhere(stackState)
  await office.publish('@stable @3.skein @3.delta')
  await untilOutcome('3.delta', 'failed and was rolled back')
  t.deepEqual(await everywhere(stackState), before)
  await everywhere((site) => swarm.untilRunning(site, 2))
  server.takeBytes()
  await north.restart()
  await untilChannel(north, 'a check', ({ LastCheck }) =>
    /not tried again/.test(LastCheck?.Message ?? ''),
  )
  t.is(server.takeBytes(), 0)

  server.isDown = true
  await office.publish('@stable @4.skein')
  const prefix = `shop-${await versionOf(office, builder, '4.skein')}-`
  const file = office.path(
    `stable/${readdirSync(office.path('stable')).find((name) => name.startsWith(prefix))}`,
  )
  writeFileSync(file, readFileSync(file).fill(7, 900_000, 900_010))
  server.isDown = false
  await untilOutcome('4.skein', 'was refused: .*modified')

  // An old file is offered under a huge version number.
  const indexPath = office.path('stable/skein-channel.json')
  const genuine = readFileSync(indexPath)
  const [old = ''] = readdirSync(office.path('replay'))
  cpSync(office.path(`replay/${old}`), office.path(`stable/${old.replace(/-\d+-/, '-999999-')}`))
  const replayed = readFileSync(office.path('replay/skein-channel.json'), 'utf8')
  writeFileSync(indexPath, replayed.replace(/"version":\d+/, '"version":999999'))
  t.log(
    (await everywhere((site) => untilResult(site, /refused: .*is older than/)))[0]?.LastResult
      ?.Message,
  )
  t.deepEqual(await everywhere(stackState), before)

  server.isDown = true
  writeFileSync(indexPath, genuine)
  await office.publish('@stable @4.skein')
  server.isDown = false
  await untilOutcome('4.skein', 'was applied')
  const count = (outcome: string) =>
    receiver.alerts.filter(({ kind }) => kind === `bundle-${outcome}`).length
  await until('the last results', () => Promise.resolve(count('applied') >= 6 || undefined))
  t.deepEqual(['applied', 'failed', 'refused', 'postponed'].map(count), [6, 2, 4, 0])

  await until('checks that write nothing to the log', async () => {
    const [index, reads] = [await lastIndex(south), server.indexReads]
    await until('more checks', () => Promise.resolve(server.indexReads > reads + 8 || undefined))
    return (await lastIndex(south)) === index || undefined
  })

  await office.succeed(south, `${follow} -e SITE=east`)
  t.deepEqual(await environment(south), ['SITE=east'])

  await office.succeed(south, 'bundle pause shop')
  const key = await skeinOk(south, 'swarm', 'backup', '--quiet', office.path('backup'))
  await skeinOk(builder, 'swarm', 'init')
  const restore = ['-H', `unix://${builder.socket}`, 'swarm', 'restore', office.path('backup')]
  t.regex(execFileSync(SKEIN, restore, { input: key, encoding: 'utf8' }), /channel shop/)
  await office.succeed(builder, 'bundle resume shop')
  t.regex(await office.succeed(builder, 'bundle check shop'), /is up to date/)
  await office.succeed(builder, 'bundle retry shop')
  t.deepEqual(await environment(builder), ['SITE=east'])
  t.is(
    (await run('grep', ['-r', 'south-token', `${south.dataDirectory}/swarm`, south.logPath])).code,
    1,
  )
})

test('an update survives the loss of the leader, and waits for a canary', async (t) => {
  await using swarm = new TestSwarm(4, 180)
  const [managers, builder] = [swarm.daemons.slice(0, 3), swarm.node(3)]
  const office = new Office(swarm.directory, builder)
  using server = await new ChannelServer(swarm.directory).start()
  await Promise.all([swarm.start(), office.createKeys()])
  await skeinOk(swarm.node(0), 'swarm', 'init')
  for (const daemon of managers.slice(1)) await swarm.join(daemon, 'manager')
  await swarm.untilReady(swarm.node(0), 3)
  await swarm.tolerateSlowStarts()
  await office.buildImage(randomBytes(100_000))
  const onThird = (stack: string) =>
    stack.replaceAll('deploy: { ', 'deploy: { placement: { constraints: [node.hostname==n3] }, ')
  const withCanary = (stack: string) =>
    onThird(stack)
      .replace(
        '[page], deploy: { ',
        '[page], deploy: { replicas: 2, labels: { skein.update.first: node.hostname==n2 }, ',
      )
      .replace(
        /placement: \{ constraints: \[node.hostname==n3\] \}/,
        'placement: { constraints: [node.hostname!=n1], max_replicas_per_node: 1 }',
      )
      .replace('[db]', '{ db: { condition: service_healthy } }')
  await office.create('1', onThird(shopStack(1)))
  await office.create('2', onThird(shopStack(2, { web: 'exit 1', helper: 'new' })))
  await office.create('3', withCanary(shopStack(1)).replace('skein.update.first', 'later'))
  await office.create('4', withCanary(shopStack(4)))
  await office.publish('@stable @1.skein')
  const [first, , third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const options = `--root @root.json --prune --timeout 20s -e SITE=north -e TOKEN=north-token`
  await office.succeed(third, `bundle follow ${server.origin}/stable ${options} ${EVERY_SECOND}`)
  const before = await stackState(third)
  t.is(await swarm.leader(managers), first)

  await office.publish('@stable @2.skein')
  await untilChannel(third, 'the update', ({ State }) => State === 'updating')
  await first.kill('SIGKILL')
  t.log((await untilResult(third, /failed and was rolled back/)).LastResult?.Message)
  t.deepEqual(await stackState(third), before)

  await first.start()
  await office.publish('@stable @3.skein')
  await untilResult(third, /was applied/)
  await office.publish('@stable @4.skein')
  await untilChannel(third, 'the canary', ({ Progress }) => Progress?.AwaitsPromotion === true)
  const leader = await swarm.leader(managers)
  await leader.restart()
  await swarm.leader(managers)
  t.like(await office.attempt(first, 'bundle check shop'), { exitCode: 11 })
  await office.succeed(first, 'service promote -d shop_db')
  await untilResult(
    first,
    new RegExp(`^version ${await versionOf(office, builder, '4.skein')} was applied`),
  )
  t.is((await service(first, 'web')).Spec.TaskTemplate.ContainerSpec.Args?.at(-1), 'v4')

  // A demotion rotates the key of the settings. A scheduled check may beat the requested one.
  await office.succeed(first, 'node demote n2')
  await swarm.leader([first, third])
  t.regex(await office.succeed(first, 'bundle retry shop'), /was applied|is up to date/)
  t.deepEqual(await environment(first), ['SITE=north'])
})

test('the leader reads a drive that only another manager has', async (t) => {
  await using holder = new TestSwarm(1, 174)
  const mountPoint = `${holder.directory}/media`
  const drive = `${holder.directory}/drive`
  for (const directory of [drive, mountPoint]) mkdirSync(directory)
  // Only the second daemon sees the drive, in a mount namespace of its own.
  const wrapper = [
    'unshare',
    '--mount',
    'sh',
    '-c',
    `mount --bind "$0" ${mountPoint} && exec "$@"`,
    drive,
  ]
  await using swarm = new TestSwarm(2, 169, [{}, { wrapper }])
  const office = new Office(holder.directory, holder.node(0))
  await Promise.all([holder.start(), swarm.start(), office.createKeys()])
  await swarm.form(2)
  await office.buildImage(randomBytes(100_000))
  await office.create('1', 'services: { web: { image: "web:latest", deploy: { replicas: 0 } } }', {
    options: '--split 512k',
  })
  const leader = await swarm.leader()
  t.is(leader, swarm.node(0))
  const follow = `bundle follow --name shop --root @root.json ${mountPoint}/shop`
  t.regex(await office.fail(leader, follow), /no manager has .*\/shop\/skein-channel.json/)
  await office.publish('@drive/shop @1.skein')
  t.regex(await office.succeed(leader, 'bundle check shop'), /was applied/)
})

test('a Compose project keeps its data and gets its files back in a rollback', async (t) => {
  await using swarm = new TestSwarm(2, 182)
  const [site, builder] = [swarm.node(0), swarm.node(1)]
  const office = new Office(swarm.directory, builder)
  await Promise.all([swarm.start(), office.createKeys()])
  await office.succeed(site, 'swarm init')
  await office.buildImage(randomBytes(100_000))
  mkdirSync(office.path('data'))
  office.write('data/rows', 'seed\n')
  const publish = async (version: number, { status = 0, database = 'db' } = {}) => {
    office.write('page.txt', `page ${version}\n`)
    const common = `image: 'web:latest', stop_grace_period: 0s, restart: always, healthcheck: { test: [CMD, 'true'], interval: 1s }`
    const stack = `
services:
  ${database}: { ${common}, command: [sleep, '1000'], volumes: ['./data:/data', './page.txt:/page:ro'] }
  web: { ${common}, command: [sleep, '1000'], volumes: ['./page.txt:/page:ro'], secrets: [token] }
  migrate:
    { image: 'web:latest', command: [sh, -c, 'exit ${status}', v${version}], depends_on: [${database}, web] }
secrets:
  token: { environment: TOKEN }
`
    await office.create(String(version), stack, { options: '--compose' })
    await office.publish(`@stable @${version}.skein`)
  }
  const read = (path: string) => skeinOk(site, 'exec', 'shop_db.1', 'cat', path)
  await publish(1)
  await office.succeed(site, 'bundle follow @stable --root @root.json --prune -e TOKEN=north-token')
  await skeinOk(site, 'exec', 'shop_db.1', 'sh', '-c', 'echo sale >> /data/rows')
  const before = await stackState(site)

  await publish(2, { status: 1, database: 'renamed' })
  t.regex(await office.fail(site, 'bundle check shop'), /failed and was rolled back/)
  t.deepEqual(await stackState(site), before)
  t.regex(await read('/data/rows'), /seed\nsale/)
  t.regex(await read('/page'), /page 1/)

  await publish(3)
  t.regex(await office.succeed(site, 'bundle check shop'), /was applied/)
  t.regex(await read('/data/rows'), /seed\nsale/)
  t.regex(await read('/page'), /page 3/)
})
