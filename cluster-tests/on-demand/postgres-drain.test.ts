/**
 * Moves PostgreSQL with drains while a client inserts rows, and checks that every acknowledged row
 * arrives. The leader is killed during the second drain. The container runs this machine's
 * PostgreSQL, with the entrypoint of the example image.
 */
import { spawn } from 'node:child_process'
import { globSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { ROOT, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const [PSQL = ''] = globSync('/usr/lib/postgresql/*/bin/psql')
const hasServer = globSync('/usr/lib/postgresql/*/bin/initdb').length > 0
const missing = hasServer ? undefined : { need: 'PostgreSQL', reason: 'apt install postgresql' }
const postgresTest = testUnless(missing ?? firstMissing('root', 'mounts')).serial

const SUBNET = 199
const PORT = 15_432
const TIMEOUT_MS = 90_000
const RECONNECT_MS = 50
/** The client connects through the third node, which is never drained. */
const SERVER = `postgresql://postgres:secret@127.${SUBNET}.0.3:${PORT}?connect_timeout=2`
const PSQL_FLAGS = ['-qAtX', '-v', 'ON_ERROR_STOP=1', SERVER]

async function sql(statement: string): Promise<string> {
  const { code, stdout, stderr } = await run(PSQL, [...PSQL_FLAGS, '-c', statement])
  if (code !== 0) throw new Error(stderr)
  return stdout
}

/** Inserts one new number after another, each in its own transaction. */
class Client implements AsyncDisposable {
  readonly acknowledged: number[] = []
  /** The longest time between two acknowledgements. */
  longestGapMs = 0
  #lastMs = performance.now()
  #next = 1
  #isStopped = false
  readonly #done = this.#reconnect()

  async untilMoreRows(): Promise<void> {
    const count = this.acknowledged.length + 200
    await until('more rows', () => Promise.resolve(this.acknowledged.length > count), TIMEOUT_MS)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await this.#done
  }

  async #reconnect(): Promise<void> {
    while (!this.#isStopped) {
      await this.#insertUntilDisconnected()
      await sleep(RECONNECT_MS)
    }
  }

  async #insertUntilDisconnected(): Promise<void> {
    const psql = spawn(PSQL, PSQL_FLAGS, { stdio: ['pipe', 'pipe', 'ignore'] })
    // The pipe breaks when psql loses its connection and exits, which also ends its output.
    psql.stdin.on('error', () => psql.kill())
    const insert = (): unknown =>
      psql.stdin.write(`insert into numbers values (${this.#next++}) returning n;\n`)
    insert()
    for await (const line of createInterface({ input: psql.stdout })) {
      this.acknowledged.push(Number(line))
      this.longestGapMs = Math.max(this.longestGapMs, performance.now() - this.#lastMs)
      this.#lastMs = performance.now()
      if (this.#isStopped) psql.stdin.end()
      else insert()
    }
  }
}

function serviceFlags(): string[] {
  const entrypoint = join(ROOT, 'examples/debian-images/postgres/docker-entrypoint.sh')
  const hostFiles = ['/usr', '/lib', ...globSync('/lib64'), '/etc/passwd', '/etc/group']
  const binds = [
    ...hostFiles.map((path) => `src=${path},dst=${path}`),
    `src=${entrypoint},dst=/start`,
  ]
  return [
    ...['--name', 'db', '--label', 'skein.volumes=move', '--mount', 'src=db,dst=/data'],
    ...binds.flatMap((bind) => ['--mount', `type=bind,readonly,${bind}`]),
    ...['--env', 'PGDATA=/data/pgdata', '--env', 'POSTGRES_PASSWORD=secret'],
    ...['--publish', `${PORT}:5432`, '--stop-signal', 'SIGINT', '--stop-grace-period', '60s'],
    ...['--constraint', 'node.hostname!=n3', IMAGE, '/usr/bin/dash', '/start', 'postgres'],
    ...['-c', 'unix_socket_directories='],
  ]
}

postgresTest('PostgreSQL follows a drain with every acknowledged row', async (t) => {
  await using swarm = new TestSwarm(3, SUBNET)
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage()
  const observer = swarm.node(2)
  const ok = (...args: readonly string[]): Promise<string> => skeinOk(observer, ...args)
  const setAvailability = (node: string, value: string): Promise<string> =>
    ok('node', 'update', '--availability', value, node)
  await swarm.tolerateSlowStarts()
  await setAvailability('n2', 'pause')
  await ok('service', 'create', '--detach', ...serviceFlags())
  const table = 'create table if not exists numbers (n int primary key); select 1'
  await until('PostgreSQL to start', () => sql(table), TIMEOUT_MS)
  await setAvailability('n2', 'active')
  await using client = new Client()

  const drain = async (from: number, to: number, disrupt?: () => Promise<void>) => {
    const [source, target] = [swarm.node(from), swarm.node(to)]
    const targetId = await nodeIdOf(target)
    await client.untilMoreRows()
    client.longestGapMs = 0
    const startMs = performance.now()
    await setAvailability(source.options.name, 'drain')
    await disrupt?.()
    const hasMoved = async () => (await runningTasks(observer, 'db'))[0]?.NodeID === targetId
    await until('the task to move', hasMoved, TIMEOUT_MS)
    const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
    await client.untilMoreRows()
    const acknowledged = [...client.acknowledged]
    const stored = new Set((await sql('select n from numbers')).split('\n').map(Number))
    const lost = acknowledged.filter((number) => !stored.has(number))
    t.log(
      `${source.options.name} to ${target.options.name} in ${seconds} s: ` +
        `${acknowledged.length} rows acknowledged, ${lost.length} lost, ` +
        `${(client.longestGapMs / 1000).toFixed(1)} s without writes`,
    )
    t.deepEqual(lost, [])
    await setAvailability(source.options.name, 'active')
  }

  await drain(0, 1)
  await drain(1, 0, async () => {
    const leader = await swarm.leader()
    await until(
      'the final copy',
      async () => {
        const tasks = await swarm.tasks(observer)
        return tasks.some(({ Status }) => Status.Err?.endsWith('(final copy)'))
      },
      TIMEOUT_MS,
    )
    await leader.kill('SIGKILL')
    await leader.start()
  })
  t.notRegex(await ok('status'), /moved|volume/)
})
