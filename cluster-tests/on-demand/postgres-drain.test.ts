/**
 * Moves PostgreSQL with drains while a client inserts rows, and checks that every acknowledged row
 * arrives. The leader is killed during the second drain.
 */
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import {
  Client,
  SUBNET,
  TIMEOUT_MS,
  missingPostgres,
  serviceFlags,
  sql,
} from '../harness/postgres.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const postgresTest = testUnless(missingPostgres ?? firstMissing('root', 'mounts')).serial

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
