/** Publishes a channel, and has a one-node swarm follow it. */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import ava from 'ava'
import { api, until } from '../../scripts/daemon-process.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import type { ChannelIndex, Edition } from '../../src/features/bundles/channel/channel-index.ts'
import { BUFFERED_BYTES_MAX, ChannelServer, Office } from '../harness/channels.ts'
import { channelOf, shopStack, stackState } from '../harness/channels.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const test = ava.serial

const swarm = new TestSwarm(2, 181)
const [site, builder] = [swarm.node(0), swarm.node(1)]
const office = new Office(swarm.directory, builder)
const server = await new ChannelServer(swarm.directory).start()
const receiver = await WebhookReceiver.start('127.0.181.9')

const sizeOf = (name: string): number => statSync(office.path(name)).size
const filesOf = (name: string): string[] => readdirSync(office.path(name)).toSorted()
const results = () =>
  receiver.alerts.map(({ kind }) => kind).filter((kind) => kind.startsWith('bundle-'))

ava.before(async () => {
  await Promise.all([swarm.start(), office.createKeys()])
  await office.succeed(site, 'swarm init')
  await office.succeed(site, `alert add --for 1s --webhook ${receiver.origin}/`)
  await office.buildImage(randomBytes(100_000))
  await office.create('1', shopStack(1))
  await office.create('2', shopStack(2, { migration: 1, helper: 'new' }), { since: '1' })
  await office.create('3', shopStack(3), { since: '1', options: '--split 512k' })
  office.write('site.env', 'SITE=north\nTOKEN=hunter2-token\n')
  office.write('login', '\uFEFFshop:swordfish\r\n')
})

ava.after.always(async () => {
  server[Symbol.dispose]()
  receiver[Symbol.dispose]()
  await swarm[Symbol.asyncDispose]()
})

test('publish keeps a channel usable by any site, and deletes only its own files', async (t) => {
  const refuse = (line: string) => office.fail(builder, `bundle publish @trial ${line}`)
  mkdirSync(office.path('trial'))
  office.write('trial/shop-1-0123456789ab.skein', 'not listed')
  await office.publish('@trial @1.skein')
  const before = filesOf('trial')
  t.regex(await refuse('@2.delta'), /it is a delta, which a new site .* cannot use/)
  const damaged = readFileSync(office.path('2.skein'))
  writeFileSync(office.path('damaged'), damaged.fill(7, 200_000, 200_010))
  t.regex(await refuse('@damaged'), /damaged or has been modified/)
  t.deepEqual(filesOf('trial'), before)

  t.regex(await office.publish('@trial @3.delta @3.skein --keep 1'), /Removed shop version/)
  t.regex(await refuse('@2.skein'), /this is not newer/)
  await office.publish('@promoted --from @trial')
  t.deepEqual(filesOf('trial'), ['shop-1-0123456789ab.skein', ...filesOf('promoted')])

  // A damaged index lists the foreign file, and a second digest for the newest files.
  const intact = filesOf('trial')
  const text = readFileSync(office.path('trial/skein-channel.json'), 'utf8')
  const index = JSON.parse(text) as ChannelIndex
  const [newest] = index.editions as [Edition]
  const others = [
    { ...newest.full, digest: newest.full.digest.slice(0, -16).padEnd(71, '0') },
    { version: 1, digest: 'sha256:0123456789ab'.padEnd(71, '0'), parts: [10] },
  ].map((full) => ({ ...newest, full, deltas: [] }))
  office.write(
    'trial/skein-channel.json',
    JSON.stringify({ ...index, editions: [newest, ...others] }),
  )
  symlinkSync('shop-1-0123456789ab.skein', office.path('trial/skein-channel.json.partial'))
  await office.publish('@trial @3.skein --keep 1')
  t.deepEqual(filesOf('trial'), intact)
  t.is(readFileSync(office.path('trial/shop-1-0123456789ab.skein'), 'utf8'), 'not listed')
})

test('follow stores nothing that cannot work', async (t) => {
  await office.publish('@stable @1.skein')
  const refuse = (line: string) => office.fail(site, `bundle follow ${line}`)
  t.regex(await refuse(`${server.origin}/stable`), /add: --root root.json/)
  t.regex(await refuse(`--root @root.json ${server.origin}/typo`), /status 404.*Nothing was stored/)
  t.regex(await refuse(`--root @root.json --schedule daily ${server.origin}/stable`), /is invalid/)
  t.regex(await refuse(`${server.origin}/stable?token=abc`), /URL is not secret/)
  t.deepEqual(await api(site.socket, 'GET', '/skein/channels'), [])
})

test('a cut download is resumed, and a missing variable only postpones the version', async (t) => {
  const follow = `bundle follow ${server.origin}/stable`
  const options = '--root @root.json --credentials-file @login --prune --schedule 0~0~29~2~*'
  server.cutAfterBytes = 300_000
  t.regex(await office.fail(site, `${follow} ${options} --alert-after 1ms`), /cannot be read/)
  t.regex((await office.attempt(site, 'status')).text, /the channel http.* cannot be read/)
  server.isDown = false
  t.regex(await office.fail(site, 'bundle check shop'), /postponed: variable SITE is not set/)
  t.regex(await office.succeed(site, `${follow} --env-file @site.env`), /version \d+ was applied/)
  t.is(server.served.at(-1)?.authorization, `Basic ${btoa('shop:swordfish')}`)
  t.true(server.takeBytes() <= sizeOf('1.skein') + BUFFERED_BYTES_MAX)
  const { Spec } = (await api(site.socket, 'GET', '/services/shop_web')) as ServiceJson
  t.deepEqual(Spec.TaskTemplate.ContainerSpec.Env, ['SITE=north'])
  t.deepEqual(readdirSync(join(site.dataDirectory, 'swarm', 'channels')), [])
})

test('a failed version is rolled back as a whole, and is not tried again', async (t) => {
  const before = await stackState(site)
  await office.publish('@stable @2.skein @2.delta')
  t.regex(await office.fail(site, 'bundle check shop'), /failed and was rolled back: shop_migrate/)
  t.is(server.takeBytes(), sizeOf('2.delta'))
  t.deepEqual(await stackState(site), before)
  t.regex(await office.fail(site, 'bundle check shop'), /is not tried again/)
  t.is(server.takeBytes(), 0)
  t.regex(await office.succeed(site, 'bundle ls'), /shop .*stable\/ +failed/)
})

test('the images of a channel are marked as replaceable', (t) => {
  const path = join(site.dataDirectory, 'images/images.json')
  const { images, sources } = JSON.parse(readFileSync(path, 'utf8')) as {
    images: string[]
    sources: string[][]
  }
  t.true(images.length > 0)
  t.deepEqual(
    new Map(sources as [string, string][]),
    new Map(images.map((digest) => [digest, 'channel'])),
  )
})

test('an oversized or tampered file changes nothing, and does not block its version', async (t) => {
  const before = await stackState(site)
  const follow = `bundle follow ${server.origin}/stable`
  await office.publish('@stable @3.skein')
  t.regex(await office.fail(site, `${follow} --max-size 100k`), /refused: .*--max-size/)
  const part = office.path(`stable/${filesOf('stable').find((name) => name.endsWith('.002'))}`)
  writeFileSync(part, readFileSync(part).fill(7, 9_000, 9_010))
  t.regex(await office.fail(site, `${follow} --max-size 1g`), /refused: .*has been modified/)
  const first = part.replace(/2$/, '1')
  const label = readFileSync(first, 'latin1').replace(/(?<="parts": ?)\d/, '9')
  writeFileSync(first, label, 'latin1')
  t.regex(await office.fail(site, 'bundle check shop'), /refused: .*parts cannot be found/)
  t.deepEqual(await stackState(site), before)

  await office.publish('@stable @3.skein')
  // The secret gets the value that the failed version had.
  t.regex(await office.succeed(site, 'bundle check shop'), /was applied/)
  t.regex(await office.succeed(site, 'secret ls'), /shop_token\.v1/)
  t.notRegex(String((await channelOf(site)).Warnings), /has been rotated/)
})

test('each result is reported once, and no report has a secret', async (t) => {
  const expected = [
    'postponed',
    'applied',
    'failed',
    'refused',
    'refused',
    'refused',
    'applied',
  ].map((each) => `bundle-${each}`)
  await until('the results', () =>
    Promise.resolve(results().length >= expected.length || undefined),
  )
  t.deepEqual(results(), expected)
  const commands = ['bundle status shop --json', 'audit', 'timeline']
  const texts = await Promise.all(commands.map((line) => office.succeed(site, line)))
  t.regex(texts.join(), /failed and was rolled back/)
  t.notRegex(
    [...texts, site.log(), JSON.stringify(receiver.alerts)].join(),
    /hunter2|swordfish|c2hvcDpz/,
  )
})

test('an unchanged channel leaves a removed stack alone, and can be paused and dropped', async (t) => {
  await office.succeed(site, 'service rm shop_web')
  t.regex(await office.succeed(site, 'bundle check shop'), /is up to date/)
  t.notRegex(await office.succeed(site, 'service ls'), /shop_web/)
  await office.succeed(site, 'bundle pause shop')
  t.regex(await office.fail(site, 'bundle check shop'), /is paused/)
  await office.succeed(site, 'bundle unfollow shop')
  const directory = join(site.dataDirectory, 'swarm', 'channels')
  await until('the clean-up', () => Promise.resolve(!existsSync(directory) || undefined))
  t.regex(await office.succeed(site, 'service ls'), /shop_db/)
})
