/** Tests `skein stats` with real containers on two nodes. */
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { StatsRow } from '../../src/api/stats/current-stats.ts'
import type { HistoryRow } from '../../src/api/stats/past-stats.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const MIB = 1024 ** 2

async function stats<T = StatsRow>(daemon: Daemon, ...args: string[]) {
  const { code, stdout, stderr } = await skein(daemon, 'stats', '--no-stream', '--json', ...args)
  if (code !== 0) throw new Error(stderr)
  const rows = stdout.split('\n').filter((line) => line !== '')
  return { rows: rows.map((line) => JSON.parse(line) as T), stderr }
}

testRequiring(
  'root',
  'mounts',
  'busybox',
)('stats shows the current and past usage of tasks on every node', async (t) => {
  await using swarm = new TestSwarm(2, 70, [{ env: { SKEIN_STATS_HISTORY: 'off' } }])
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const script = 'dd if=/dev/zero of=/dev/shm/data bs=1M count=16; while :; do :; done'
  const flags = '--name busy --mode global --limit-cpu 0.05 --limit-memory 64M --no-healthcheck -d'
  await skeinOk(
    manager,
    'service',
    'create',
    ...flags.split(' '),
    '--entrypoint',
    'sh',
    IMAGE,
    '-c',
    script,
  )
  await swarm.untilRunning(manager, 2)

  const service = await until('both tasks to use their memory and their CPU limit', async () => {
    const [row] = (await stats(manager)).rows
    return (
      row !== undefined && row.MemoryBytes > 32 * MIB && Math.abs(row.CPUPercent - 10) < 2 && row
    )
  })
  t.like(service, { Name: 'busy', Containers: 2, MemoryLimitBytes: 128 * MIB })
  t.true(service.MemoryBytes < 48 * MIB)
  const nodes = (await stats(manager, '--by', 'node')).rows
  t.deepEqual(
    nodes.map(({ Name, Containers }) => [Name, Containers]),
    [
      ['n1', 1],
      ['n2', 1],
    ],
  )

  const onWorker = await stats(worker, '--by', 'task')
  t.deepEqual(
    onWorker.rows.map(({ Node }) => Node),
    ['n2'],
  )
  t.regex(onWorker.stderr, /only this node is included/)

  const history = await until(
    "the worker's history to include the task",
    async () => {
      const result = await stats<HistoryRow>(manager, '--since', '1m', 'busy')
      return (result.rows[0]?.MemoryBytes[0] ?? 0) > 16 * MIB && result
    },
    150_000,
  )
  t.regex(history.stderr, /node n1 is not included: .*--stats-history off/)

  await worker.kill('SIGKILL')
  const partial = await stats(manager)
  t.like(partial.rows[0], { Name: 'busy', Containers: 1 })
  t.regex(partial.stderr, /node n2 is not included/)
})
