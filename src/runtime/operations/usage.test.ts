import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { identifyStartedProcess } from '../../host/process-identity.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { cgroupReader } from './cgroup-usage.ts'
import { OpenFilePool, OpenFiles } from './open-files.ts'
import { ProcessFinder } from './processes.ts'
import { UsageMeter } from './usage.ts'

function directoryWith(t: ExecutionContext, files: Readonly<Record<string, string>>): string {
  const directory = mkdtempSync(join(tmpdir(), 'skein-usage-'))
  t.teardown(() => rmSync(directory, { recursive: true, force: true }))
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
  return directory
}

const V1_FILES = {
  'cpuacct.usage': '3500000000\n',
  'cpuacct.stat': 'user 300\nsystem 50\n',
  'cpu.cfs_quota_us': '50000\n',
  'cpu.cfs_period_us': '100000\n',
  'cpu.stat': 'nr_periods 70\nnr_throttled 20\nthrottled_time 900000000\n',
  'memory.usage_in_bytes': '9000\n',
  'memory.limit_in_bytes': '64000\n',
  'memory.stat':
    'cache 1\nrss 2\ninactive_file 3\ntotal_cache 5000\ntotal_rss 3000\ntotal_rss_huge 4\n' +
    'total_inactive_file 2000\n',
  'pids.current': '4\n',
  'blkio.throttle.io_service_bytes_recursive':
    '8:0 Read 100\n8:0 Write 10\n8:0 Total 110\n8:16 Read 200\n8:16 Write 20\nTotal 330\n',
}

const V2_FILES = {
  'cpu.max': '50000 100000\n',
  'cpu.stat':
    'usage_usec 3500000\nuser_usec 3000000\nsystem_usec 500000\nnr_periods 70\nnr_throttled 20\n' +
    'throttled_usec 900000\n',
  'memory.current': '9000\n',
  'memory.max': '64000\n',
  'memory.stat': 'anon 3000\nfile 5000\nfile_mapped 1\nanon_thp 2\ninactive_file 2000\n',
  'pids.current': '4\n',
  'io.stat': '8:0 rbytes=100 wbytes=10 rios=1 dbytes=7\n8:16 rbytes=200 wbytes=20 rios=2\n',
}

const VERSIONS = [
  {
    version: 'v1',
    controllers: ['cpu', 'cpuacct', 'memory', 'pids', 'blkio', 'unified'],
    files: V1_FILES,
    unlimited: { 'cpu.cfs_quota_us': '-1\n', 'memory.limit_in_bytes': '9223372036854771712\n' },
  },
  {
    version: 'v2',
    controllers: ['unified'],
    files: V2_FILES,
    unlimited: { 'cpu.max': 'max 100000\n', 'memory.max': 'max\n' },
  },
]

for (const { version, controllers, files, unlimited } of VERSIONS) {
  const open = (directory: string) =>
    cgroupReader(
      new Map(controllers.map((name) => [name, directory])),
      new OpenFiles(new OpenFilePool(0)),
    )

  test(`usage is read from cgroup ${version}`, (t) => {
    const throttling = { periods: 70, throttledPeriods: 20, throttledNs: 9e8 }
    t.deepEqual(open(directoryWith(t, files))(), {
      cpuNs: 3.5e9,
      cpuUserNs: 3e9,
      cpuSystemNs: 0.5e9,
      cpuLimit: { quotaUs: 50_000, periodUs: 100_000, ...throttling },
      memoryBytes: 9000,
      memoryCacheBytes: 2000,
      memoryAnonymousBytes: 3000,
      memoryFileBytes: 5000,
      memoryLimitBytes: 64_000,
      processes: 4,
      readBytes: 300,
      writtenBytes: 30,
    })
  })

  test(`a cgroup ${version} without limits reports none`, (t) => {
    const usage = open(directoryWith(t, { ...files, ...unlimited }))()
    t.like(usage, { cpuLimit: undefined, memoryLimitBytes: undefined, memoryBytes: 9000 })
  })

  test(`a cgroup ${version} that has been removed has no figures`, (t) => {
    const directory = directoryWith(t, files)
    const read = open(directory)
    rmSync(directory, { recursive: true })
    t.like(read(), { cpuNs: undefined, memoryBytes: undefined, processes: undefined })
  })
}

test('open files are read afresh, within the limit of their pool, until they are closed', (t) => {
  const long = 'x'.repeat(100_000)
  const directory = directoryWith(t, { first: '1', long, third: '3' })
  const pool = new OpenFilePool(2)
  const files = new OpenFiles(pool)
  const readAll = () =>
    ['missing', 'first', 'long', 'third'].map((name) => files.read(join(directory, name)))
  t.deepEqual(readAll(), ['', '1', long, '3'])
  t.is(pool.available, 0)
  writeFileSync(join(directory, 'first'), '11')
  t.deepEqual(readAll(), ['', '11', long, '3'])
  files.close()
  t.deepEqual(readAll(), ['', '11', long, '3'])
  t.is(pool.available, 2)
})

test('a task without cgroups is measured by its processes, in each of its runs', async (t) => {
  const files = new TaskFiles(directoryWith(t, {}))
  const finder = new ProcessFinder()
  const meter = new UsageMeter((pid) => finder.inSession(pid))
  for (let run = 0; run < 2; run += 1) {
    await t.throwsAsync(meter.read(files.directory), { code: 'FAILED_PRECONDITION' })
    // The subshell's CPU time must still count after it has exited.
    const script = '(i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done); echo; read line'
    const child = spawn('sh', ['-c', script], { detached: true })
    t.teardown(() => void child.kill())
    await files.writeProcess(identifyStartedProcess(child.pid ?? 0))
    await files.markStarted()
    await once(child.stdout, 'data')
    const usage = await meter.read(files.directory)
    t.like(usage, { processes: 1, isFrozen: false, startedMs: await files.startedMs() })
    t.true(usage.cpuNs > 0 && usage.memoryBytes > 0)
    t.deepEqual(usage.networks, {})
    child.stdin.end()
    await once(child, 'exit')
  }
})
