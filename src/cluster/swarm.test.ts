/** A node's membership over what its daemon meets on the way: real files, a real port. */
import { mkdir, mkdtemp, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import type { Server } from 'node:net'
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
import { freePort } from '../network/conformance/conformance-peers.ts'
import { pack } from '../store/transactions/codec.ts'
import { FORMAT_NEWEST } from '../store/format.ts'
import { nodeDraft } from '../store/testing/fixtures.ts'
import { Swarm } from './swarm.ts'
import type { Attachment } from './swarm.ts'

const INIT = {
  listenAddress: '',
  advertiseAddress: '',
  forceNewCluster: false,
  availability: 'active',
  addressPools: ['10.240.0.0/16'],
  subnetSize: 24,
} as const

/** Something else that listens on the port. */
async function listener(port: number): Promise<Server> {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve))
  return server
}

async function closed(server: Server): Promise<void> {
  await new Promise((resolve) => server.close(resolve))
}

/** A data directory and a port, on which one swarm after the other is opened. */
class Place {
  readonly directory: string
  readonly port: number
  /** What was done to tasks. */
  readonly events: string[] = []
  freeBytes = 1
  /** Attaching waits for it. */
  gate: Promise<void> = Promise.resolve()

  private constructor(directory: string, port: number) {
    this.directory = directory
    this.port = port
  }

  static async make(t: ExecutionContext): Promise<Place> {
    const directory = await mkdtemp(join(tmpdir(), 'skein-swarm-'))
    t.teardown(() => rm(directory, { recursive: true, force: true }))
    return new Place(directory, await freePort())
  }

  /** The file of that name in the swarm's directory. */
  file(name: string): string {
    return join(this.directory, 'swarm', name)
  }

  open(): Promise<Swarm<Attachment>> {
    const { description } = nodeDraft('self')
    return Swarm.open<Attachment>(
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
          if (this.freeBytes === 0) throw new SwarmError('STORAGE_FULL', 'disk: is full')
        },
      },
      {
        dataDirectory: this.directory,
        listenAddress: `127.0.0.1:${this.port}`,
        advertiseAddress: '',
      },
    )
  }

  /** A node that founded a swarm and whose daemon has ended; gives its id. */
  async founded(): Promise<string> {
    const swarm = await this.open()
    const nodeId = await swarm.init(INIT)
    await swarm.close()
    this.events.length = 0
    return nodeId
  }
}

/** What a later release writes first into the log of a swarm that it has upgraded. */
function laterEntry(): Uint8Array {
  const format = FORMAT_NEWEST + 1
  const raise = { type: 'raiseFormat', cluster: 'c', format, release: '7.8.9' }
  return Uint8Array.of(format, ...pack({ requestId: 'r', at: '', actions: [raise] }))
}

function untilActive(swarm: Swarm<Attachment>): Promise<void> {
  return until(() => swarm.status().state === 'active')
}

test('a node whose port another program has comes back when that ends', async (t) => {
  const place = await Place.make(t)
  const nodeId = await place.founded()
  const other = await listener(place.port)
  const swarm = await place.open()
  const { state, error, nodeId: shown } = swarm.status()
  t.deepEqual([state, shown], ['error', nodeId])
  t.regex(error, /cannot listen on 127\.0\.0\.1:\d+: another program has that port/)
  await t.throwsAsync(swarm.management.joinTokens(), {
    code: 'UNAVAILABLE',
    message: /keeps trying/,
  })
  await t.throwsAsync(swarm.init(INIT), { code: 'ALREADY_SWARM_MEMBER' })
  const changed: string[] = []
  swarm.onCommit((commit) => {
    if (commit.type === 'changes') changed.push(...commit.changes.map(({ table }) => table))
  })
  await closed(other)
  await untilActive(swarm)
  t.is(swarm.status().nodeId, nodeId)
  t.is(swarm.status().error, '')
  await swarm.management.rotateJoinTokens({ worker: true, manager: false })
  t.true(changed.includes('cluster'), 'who watched before sees the replica of now')
  await swarm.close()
  t.deepEqual(place.events, ['attaching', 'detached'])
})

test('a node that cannot be taken up can leave, and is asked no more', async (t) => {
  const place = await Place.make(t)
  const nodeId = await place.founded()
  place.freeBytes = 0
  const swarm = await place.open()
  await t.throwsAsync(swarm.leave({ force: false }), { code: 'FAILED_PRECONDITION' })
  await swarm.leave({ force: true })
  t.deepEqual(place.events, [`abandoned ${nodeId}`])
  t.is(swarm.status().state, 'inactive')
  place.freeBytes = 1
  t.not(await swarm.init(INIT), nodeId)
  await swarm.close()
})

test('a daemon that ends while it tries leaves nothing open', async (t) => {
  const place = await Place.make(t)
  await place.founded()
  place.freeBytes = 0
  const swarm = await place.open()
  const gate = Promise.withResolvers<void>()
  place.gate = gate.promise
  place.freeBytes = 1
  await until(() => place.events.includes('attaching'))
  const ended = swarm.close()
  gate.resolve()
  await ended
  t.deepEqual(place.events, ['attaching', 'detached'])
  const again = await place.open()
  t.is(again.status().state, 'active')
  await again.close()
})

test('a disk that is away is waited for, not taken for no membership', async (t) => {
  const place = await Place.make(t)
  await place.founded()
  place.freeBytes = 0
  const swarm = await place.open()
  const swarmDirectory = place.file('.')
  await rename(swarmDirectory, `${place.directory}/away`)
  place.freeBytes = 1
  await until(() => swarm.status().error.includes('contains no membership; is its disk mounted?'))
  await rename(`${place.directory}/away`, swarmDirectory)
  await untilActive(swarm)
  await swarm.close()
  t.pass()
})

test('data of another node or swarm is refused for good', async (t) => {
  const place = await Place.make(t)
  const nodeId = await place.founded()
  const key = await readFile(place.file('node.key'))
  const refused = async (reason: RegExp): Promise<void> => {
    const swarm = await place.open()
    const { state, error, failure } = swarm.status()
    t.deepEqual([state, failure?.code], ['error', 'STORAGE_CORRUPT'])
    t.regex(error, reason)
    await swarm.close()
  }
  await writeFile(place.file('node.key'), systemRandom.bytes(32))
  await refused(/follow docs\/recovery\.md: node\.key: belongs to node/)
  await writeFile(place.file('node.key'), key)
  const record = await readFile(place.file('membership.json'), 'utf8')
  const { clusterId } = JSON.parse(record) as { readonly clusterId: string }
  await writeFile(place.file('membership.json'), record.replace(clusterId, 'another'))
  await refused(/raft log: belongs to swarm/)
  await writeFile(place.file('membership.json'), record)
  await rename(place.file('raft'), `${place.directory}/raft`)
  await refused(/raft log .*: is missing/)
  await mkdir(place.file('raft'))
  await refused(/raft log .*: is missing/)
  await rm(place.file('raft'), { recursive: true })
  await rename(`${place.directory}/raft`, place.file('raft'))
  const swarm = await place.open()
  t.deepEqual([swarm.status().state, swarm.status().nodeId], ['active', nodeId])
  await swarm.close()
})

test('a node that meets a later format stops its Raft, not its tasks, and says what it takes', async (t) => {
  const place = await Place.make(t)
  await place.founded()
  const swarm = await place.open()
  await until(() => swarm.leaderId() !== undefined)
  await t.throwsAsync(defined(swarm.member, 'member').raft.apply(laterEntry()))
  const needed = /log entry of format \d+: reading it takes Skein 7\.8\.9 or later/
  await until(() => swarm.status().state === 'error')
  t.regex(swarm.status().error, needed)
  t.notRegex(swarm.status().error, /keeps trying/)
  await swarm.close()
  const next = await place.open()
  await until(() => next.status().state === 'error')
  t.regex(next.status().error, needed)
  await next.close()
  t.false(place.events.some((event) => event.startsWith('purged') || event.startsWith('abandoned')))
})
