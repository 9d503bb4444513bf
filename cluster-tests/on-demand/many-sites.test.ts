/** Follows the guide "Run one app at many sites" with three managers and three sites. */
import { randomBytes } from 'node:crypto'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, api, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { readGuide, saveFile } from '../guides/guide.ts'
import { SITES_NEEDS, Sites } from '../harness/sites.ts'

const SHOPS = ['north', 'south', 'west']
const CONTENT_BYTES = 20_000_000
const COMMAND_TIMEOUT_MS = 120_000

async function follow(swarm: Sites, heading: string) {
  const env = {
    PATH: `${swarm.directory}/bin:${process.env['PATH']}`,
    SKEIN_HOST: `unix://${swarm.manager.socket}`,
  }
  const outputs = []
  for (const step of readGuide('many-sites.md', `One swarm: ${heading}`)) {
    if (step.type === 'file') {
      saveFile(swarm.directory, step)
      continue
    }
    const args = ['--chdir', swarm.directory, 'bash', '-ec', step.line]
    const { code, stdout, stderr } = await run('env', args, { env, timeoutMs: COMMAND_TIMEOUT_MS })
    if (code !== 0) throw new Error(`${step.line}: exit ${code}\n${stdout}${stderr}`)
    outputs.push(`$ ${step.line}\n${stdout}${stderr}`)
  }
  return outputs.join('')
}

/** Returns the different answers to ten requests to each machine of a shop. */
async function answers(swarm: Sites, shop: string) {
  const pages = new Set<string>()
  for (const { host } of swarm.site(shop).daemons) {
    for (let count = 0; count < 10; count++)
      pages.add(await swarm.get(shop, `http://${host}:8080/`))
  }
  // The till rewrites its page every second, so it is empty for a moment.
  return [...pages].filter((page) => page !== '')
}

function untilServing(swarm: Sites, shop: string, version: number) {
  return until(`version ${version} in the ${shop} shop`, async () => {
    const pages = await answers(swarm, shop)
    if (pages.join() === `till ${version}, stock of ${shop}`) return true
    throw new Error(pages.join('\n'))
  })
}

function untilTill(swarm: Sites, description: string, holds: (service: Till) => boolean) {
  const probe = async () => {
    const service = (await api(swarm.manager.socket, 'GET', '/services/shop_till')) as Till
    if (holds(service)) return true
    throw new Error(JSON.stringify([service.UpdateStatus, service.SkeinCanary]))
  }
  return until(description, probe, COMMAND_TIMEOUT_MS)
}

interface Till {
  UpdateStatus?: { State: string }
  SkeinCanary?: { State: string }
}

/** Runs a script in each of a shop's tills. */
async function inTills(swarm: Sites, shop: string, script: string) {
  const filters = swarm.site(shop).daemons.flatMap(({ options }) => ['-f', `node=${options.name}`])
  const running = ['-f', 'desired-state=running', ...filters]
  const ids = await swarm.ok('service', 'ps', '-q', ...running, 'shop_till')
  return Promise.all(ids.split('\n').map((id) => swarm.ok('exec', id, 'sh', '-c', script)))
}

async function checkLocalTraffic(t, swarm: Sites) {
  for (const shop of SHOPS) await untilServing(swarm, shop, 1)
  for (const slot of [1, 2, 3])
    await swarm.ok('exec', `shop_db.${slot}`, 'ln', '-s', '/content', '/data/')
  const before = SHOPS.map((shop) => swarm.traffic(shop))
  for (const shop of SHOPS) {
    t.deepEqual(await answers(swarm, shop), [`till 1, stock of ${shop}`])
    const script = 'for name in db tasks.db; do wget -qO- $name/content; done | wc -c'
    t.deepEqual(await inTills(swarm, shop, script), Array(2).fill(String(2 * CONTENT_BYTES)))
  }
  for (const [index, shop] of SHOPS.entries()) {
    const [start, end] = [before[index], swarm.traffic(shop)]
    const bytes = end.receivedBytes + end.sentBytes - start.receivedBytes - start.sentBytes
    const packets = end.servicePackets - start.servicePackets
    t.log(`${shop}: ${bytes} bytes on the uplink, and ${packets} packets of services`)
    t.is(packets, 0)
    // A connection could also be relayed through the mesh.
    t.true(bytes < CONTENT_BYTES / 10)
  }
}

/** The new version runs until it finds a file, which the test creates after an election. */
async function checkBadCanary(t, swarm: Sites) {
  const others = [...swarm.site('south').daemons, ...swarm.site('west').daemons]
  const pids = swarm.containerPids(others)
  t.is(pids.length, 6)
  const args = `sh -c 'until test -e /tmp/fail; do sleep 1; done; exit 1'`
  const update = await skein(swarm.manager, 'service', 'update', '--args', args, 'shop_till')
  t.is(update.code, 11, update.stdout + update.stderr)

  const leader = await swarm.leader(swarm.managers)
  await leader.kill()
  await swarm.leader(swarm.managers.filter(({ running }) => running))
  await untilTill(swarm, 'the canaries to wait', (till) => till.SkeinCanary?.State === 'waiting')
  t.deepEqual(swarm.containerPids(others), pids)

  await inTills(swarm, 'north', '(sleep 2; touch /tmp/fail) >/dev/null 2>&1 &')
  await untilTill(swarm, 'a rollback', (till) => till.UpdateStatus?.State === 'rollback_completed')
  for (const shop of SHOPS) await untilServing(swarm, shop, 1)
  t.deepEqual(swarm.containerPids(others), pids)
  await leader.start()
}

async function checkOfflineShop(t, swarm: Sites) {
  const pids = swarm.containerPids(swarm.site('west').daemons)
  swarm.setUplink('west', 'down')
  await swarm.untilOutput(/west1 +Down[^]*west2 +Down/, 'node', 'ls')
  const kinds = await until('one problem', async () => {
    const { stdout } = await skein(swarm.manager, 'status', '--json')
    const found = JSON.parse(stdout).Problems.map(({ Kind }) => Kind)
    if (found.length !== 1) throw new Error(stdout)
    return found
  })
  t.deepEqual(kinds, ['site-offline'])
  t.deepEqual(await answers(swarm, 'west'), ['till 2, stock of west'])
  swarm.setUplink('west', 'up')
  await until('a healthy swarm', () => skeinOk(swarm.manager, 'status'), COMMAND_TIMEOUT_MS)
  t.deepEqual(swarm.containerPids(swarm.site('west').daemons), pids)
}

/** Shows that the routers' counters would have noticed a connection to another shop. */
async function checkCounters(t, swarm: Sites) {
  const before = swarm.traffic('south').servicePackets
  await swarm.ok('service', 'update', '--detach', '--label-rm', 'skein.locality', 'shop_db')
  await until('a page from another shop', async () => {
    return (await answers(swarm, 'south')).some((page) => /stock of (?:north|west)/.test(page))
  })
  t.true(swarm.traffic('south').servicePackets > before)
}

testRequiring(...SITES_NEEDS)('three shops keep their traffic, data and version', async (t) => {
  await using swarm = new Sites({ managers: 3, sites: { north: 2, south: 2, west: 2 } })
  mkdirSync(join(swarm.directory, 'bin'))
  symlinkSync(SKEIN, join(swarm.directory, 'bin/skein'))
  await swarm.start()
  await swarm.form(3)
  await follow(swarm, 'label')
  const { output, sizeBytes } = await makeDemoImage({
    output: join(swarm.directory, 'image.tar'),
    tag: 'busybox:1.37',
    content: randomBytes(CONTENT_BYTES),
  })
  await swarm.ok('image', 'load', '--input', output)

  t.log(await follow(swarm, 'deploy'))
  const copies = SHOPS.map((shop) => {
    const { receivedBytes, sentBytes } = swarm.traffic(shop)
    return (receivedBytes + sentBytes) / sizeBytes
  })
  t.log(`copies of the image on each uplink, with all other traffic so far: ${copies.join(', ')}`)
  await checkLocalTraffic(t, swarm)
  await checkBadCanary(t, swarm)
  t.log(await follow(swarm, 'try'))
  for (const shop of SHOPS) await untilServing(swarm, shop, 2)
  await checkOfflineShop(t, swarm)
  await checkCounters(t, swarm)
  t.true(Math.max(...copies) <= 1.2)
})
