import { existsSync, rmSync, symlinkSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { startFixture } from '../../../api/testing/fixture.ts'
import { manager, runInProcess, skein } from '../../testing/skein.ts'
import { readContexts } from '../contexts.ts'

async function daemon(t) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  return fixture
}

/** A laptop with a context whose first host is a link, which `plug` points at a daemon. */
async function laptop(t, fallback) {
  const home = await mkdtemp(join(tmpdir(), 'skein-failover-'))
  t.teardown(() => rm(home, { recursive: true }))
  const first = join(home, 'first.sock')
  const type = (line) => runInProcess(line.split(' '), { HOME: home, SKEIN_CONTEXT: 'site' })
  const hosts = `--host unix://${first} --host unix://${fallback.socketPath}`
  await type(`context create site ${hosts}`)
  const plug = (fixture) => {
    rmSync(first, { force: true })
    symlinkSync(fixture.socketPath, first)
  }
  const swarmId = () => readContexts({ HOME: home }).contexts['site']?.swarmId
  return { home, hosts, type, plug, swarmId }
}

test("another manager's own volumes are not listed, saved or restored", async (t) => {
  const other = await daemon(t)
  await skein(other, 'volume', 'create', 'data')
  const { home, type } = await laptop(t, other)
  t.like(await type('volume ls -q'), { exitCode: 1, out: '' })
  const backup = await type(`volume backup -o ${home}/data.tar data`)
  t.is(backup.exitCode, 1)
  t.regex(backup.err, /"data" is not the one live volume/)
  t.regex((await type('volume restore --snapshot latest data')).err, /not the one live volume/)
  t.false(existsSync(`${home}/data.tar`))
})

test('commands return to the first host once one has succeeded there', async (t) => {
  const other = await daemon(t)
  const { type, plug } = await laptop(t, other)
  t.regex((await type('service ls')).err, /^Using the manager/)
  plug(other)
  t.regex((await type('service ls')).err, /a short while ago/)
  await type('volume create data')
  t.like(await type('service ls'), { exitCode: 0, err: '' })
})

const INIT = 'swarm init --advertise-addr 127.0.0.1'

/** A daemon outside a swarm. Every fixture has the same seed, so this one skips some numbers. */
async function newDaemon(t) {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  fixture.swarm.random.bytes(64)
  return fixture
}

test('an updated context follows its first host into another swarm', async (t) => {
  const old = await daemon(t)
  const created = await newDaemon(t)
  const { hosts, type, plug, swarmId } = await laptop(t, old)
  await type('service ls')
  const oldId = swarmId()
  await skein(created, ...INIT.split(' '))
  plug(created)
  await type(`context update site ${hosts}`)
  t.like(await type('service ls'), { exitCode: 0, err: '' })
  t.not(swarmId() ?? oldId, oldId)
})

test('a swarm that is created through a context becomes its swarm', async (t) => {
  const old = await daemon(t)
  const moved = await newDaemon(t)
  const { type, plug, swarmId } = await laptop(t, old)
  await type('service ls')
  const oldId = swarmId()
  plug(moved)
  await type(INIT)
  t.like(await type('service ls'), { exitCode: 0, err: '' })
  t.not(swarmId() ?? oldId, oldId)
})
