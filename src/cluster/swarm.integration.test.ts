/** Tests how `Swarm` handles start-up failures, using real files and a real port. */
import { mkdir, mkdtemp, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../base/assert.ts'
import { systemClock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { until } from '../base/testing/until.ts'
import { freePort } from '../network/testing/conformance-peers.ts'
import { pack } from '../store/message-pack.ts'
import { LATEST_FORMAT } from '../store/format.ts'
import { nodeDraft } from '../store/testing/fixtures.ts'
import { Swarm } from './swarm.ts'
import type { AttachedServices } from './swarm-state.ts'

const INIT = {
  listenAddress: '',
  advertiseAddress: '',
  forceNewCluster: false,
  availability: 'active',
  addressPools: ['10.240.0.0/16'],
  subnetSize: 24,
} as const

/** Occupies `port`, as another program would. */
async function occupyPort(port: number): Promise<Server> {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve))
  return server
}

async function closeServer(server: Server): Promise<void> {
  await new Promise((resolve) => server.close(resolve))
}

/** A data directory and a port on which swarms are opened one after another. */
class Fixture {
  readonly directory: string
  readonly port: number
  /** The attach, detach and task clean-up events so far. */
  readonly events: string[] = []
  freeBytes = 1
  /** `attach` waits for this promise. */
  gate: Promise<void> = Promise.resolve()

  private constructor(directory: string, port: number) {
    this.directory = directory
    this.port = port
  }

  static async create(t: ExecutionContext): Promise<Fixture> {
    const directory = await mkdtemp(join(tmpdir(), 'skein-swarm-'))
    t.teardown(() => rm(directory, { recursive: true, force: true }))
    return new Fixture(directory, await freePort())
  }

  /** Returns the path of a file in the swarm directory. */
  file(name: string): string {
    return join(this.directory, 'swarm', name)
  }

  open(): Promise<Swarm<AttachedServices>> {
    const { description } = nodeDraft('self')
    return new Swarm<AttachedServices>(
      {
        clock: systemClock,
        random: systemRandom,
        log: silentLogger,
        describe: () => description,
        attach: async () => {
          this.events.push('attaching')
          await this.gate
          const stop = async ({ purge }: { readonly purge: boolean }): Promise<void> => {
            await Promise.resolve()
            this.events.push(purge ? 'purged' : 'detached')
          }
          return { stop }
        },
        abandonTasks: async (nodeId) => {
          await Promise.resolve()
          this.events.push(`abandoned ${nodeId}`)
        },
        isHostStopping: () => Promise.resolve(false),
        assertSpace: async () => {
          await Promise.resolve()
          if (this.freeBytes === 0) throw new SwarmError('STORAGE_FULL', 'the disk is full')
        },
      },
      {
        dataDirectory: this.directory,
        listenAddress: `127.0.0.1:${this.port}`,
        advertiseAddress: '',
      },
    ).resume()
  }

  /** Initialises a swarm, shuts it down and returns the node ID. */
  async initSwarm(): Promise<string> {
    const swarm = await this.open()
    const nodeId = await swarm.init(INIT)
    await swarm.close()
    this.events.length = 0
    return nodeId
  }
}

/** Returns the first entry that a newer release writes when it upgrades the swarm. */
function newerFormatEntry(): Uint8Array {
  const format = LATEST_FORMAT + 1
  const raise = { type: 'raiseFormat', cluster: 'c', format, release: '7.8.9' }
  return Uint8Array.of(format, ...pack({ requestId: 'r', at: '', actions: [raise] }))
}

function untilActive(swarm: Swarm<AttachedServices>): Promise<void> {
  return until(() => swarm.status().state === 'active')
}

test('a node whose port is in use recovers when the port is released', async (t) => {
  const fixture = await Fixture.create(t)
  const nodeId = await fixture.initSwarm()
  const other = await occupyPort(fixture.port)
  const swarm = await fixture.open()
  const { state, error, nodeId: reportedId } = swarm.status()
  t.deepEqual([state, reportedId], ['error', nodeId])
  t.regex(error, /cannot listen on 127\.0\.0\.1:\d+: the port is in use by another program/)
  await t.throwsAsync(swarm.management.joinTokens(), {
    code: 'UNAVAILABLE',
    message: /keeps trying/,
  })
  await t.throwsAsync(swarm.init(INIT), { code: 'ALREADY_SWARM_MEMBER' })
  const changed: string[] = []
  swarm.onCommit((commit) => {
    if (commit.type === 'changes') changed.push(...commit.changes.map(({ table }) => table))
  })
  await closeServer(other)
  await untilActive(swarm)
  t.is(swarm.status().nodeId, nodeId)
  t.is(swarm.status().error, '')
  await swarm.management.rotateJoinTokens({ worker: true, manager: false })
  t.true(changed.includes('cluster'), 'an earlier listener receives commits from the new replica')
  await swarm.close()
  t.deepEqual(fixture.events, ['attaching', 'detached'])
})

test('a node that cannot restart its member can leave, and then stops retrying', async (t) => {
  const fixture = await Fixture.create(t)
  const nodeId = await fixture.initSwarm()
  fixture.freeBytes = 0
  const swarm = await fixture.open()
  await t.throwsAsync(swarm.leave({ force: false }), { code: 'FAILED_PRECONDITION' })
  await swarm.leave({ force: true })
  t.deepEqual(fixture.events, [`abandoned ${nodeId}`])
  t.is(swarm.status().state, 'inactive')
  fixture.freeBytes = 1
  t.not(await swarm.init(INIT), nodeId)
  await swarm.close()
})

test('a daemon that shuts down during a retry leaves nothing open', async (t) => {
  const fixture = await Fixture.create(t)
  await fixture.initSwarm()
  fixture.freeBytes = 0
  const swarm = await fixture.open()
  const gate = Promise.withResolvers<void>()
  fixture.gate = gate.promise
  fixture.freeBytes = 1
  await until(() => fixture.events.includes('attaching'))
  const closing = swarm.close()
  gate.resolve()
  await closing
  t.deepEqual(fixture.events, ['attaching', 'detached'])
  const reopened = await fixture.open()
  t.is(reopened.status().state, 'active')
  await reopened.close()
})

test('a node whose data disk is missing keeps retrying and stays in the swarm', async (t) => {
  const fixture = await Fixture.create(t)
  await fixture.initSwarm()
  fixture.freeBytes = 0
  const swarm = await fixture.open()
  const swarmDirectory = fixture.file('.')
  await rename(swarmDirectory, `${fixture.directory}/unmounted`)
  fixture.freeBytes = 1
  await until(() => swarm.status().error.includes('contains no swarm state; is its disk mounted?'))
  await rename(`${fixture.directory}/unmounted`, swarmDirectory)
  await untilActive(swarm)
  await swarm.close()
  t.pass()
})

test('data from another node or swarm is rejected permanently', async (t) => {
  const fixture = await Fixture.create(t)
  const nodeId = await fixture.initSwarm()
  const key = await readFile(fixture.file('node.key'))
  const assertRejected = async (reason: RegExp): Promise<void> => {
    const swarm = await fixture.open()
    const { state, error, failure } = swarm.status()
    t.deepEqual([state, failure?.code], ['error', 'STORAGE_CORRUPT'])
    t.regex(error, reason)
    await swarm.close()
  }
  await writeFile(fixture.file('node.key'), systemRandom.bytes(32))
  await assertRejected(
    /see docs\/guides\/troubleshooting\.md \(.*swarm leave --force.*\): node\.key belongs to node/,
  )
  await writeFile(fixture.file('node.key'), key)
  const record = await readFile(fixture.file('membership.json'), 'utf8')
  const { clusterId } = JSON.parse(record) as { readonly clusterId: string }
  await writeFile(fixture.file('membership.json'), record.replace(clusterId, 'another'))
  await assertRejected(/raft log belongs to swarm/)
  await writeFile(fixture.file('membership.json'), record)
  await rename(fixture.file('raft'), `${fixture.directory}/raft`)
  await assertRejected(/raft log .* is missing/)
  await mkdir(fixture.file('raft'))
  await assertRejected(/raft log .* is missing/)
  await rm(fixture.file('raft'), { recursive: true })
  await rename(`${fixture.directory}/raft`, fixture.file('raft'))
  const swarm = await fixture.open()
  t.deepEqual([swarm.status().state, swarm.status().nodeId], ['active', nodeId])
  await swarm.close()
})

test('a newer-format entry stops Raft but leaves tasks running, and names the release', async (t) => {
  const fixture = await Fixture.create(t)
  await fixture.initSwarm()
  const swarm = await fixture.open()
  await until(() => swarm.leaderId() !== undefined)
  await t.throwsAsync(defined(swarm.member, 'member').raft.apply(newerFormatEntry()))
  const needed = /log entry of format \d+ requires Skein 7\.8\.9 or later/
  await until(() => swarm.status().state === 'error')
  t.regex(swarm.status().error, needed)
  t.notRegex(swarm.status().error, /keeps trying/)
  await swarm.close()
  const next = await fixture.open()
  await until(() => next.status().state === 'error')
  t.regex(next.status().error, needed)
  await next.close()
  t.false(
    fixture.events.some((event) => event.startsWith('purged') || event.startsWith('abandoned')),
  )
})
