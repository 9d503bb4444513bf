/** Tests the doctor against this host and against fake hosts built from temporary files. */
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { kernelTest } from '../../network/netlink/testing/sandbox.ts'
import { systemClock } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { runDoctorChecks, worstLevel } from './doctor.ts'
import type { Check, Finding } from './finding.ts'
import { hostChecks } from './host-checks.ts'
import { networkChecks } from './network-checks.ts'
import { storageChecks } from './storage-checks.ts'

async function run(checks: readonly Check[], name: string): Promise<Finding> {
  const check = checks.find((candidate) => candidate.name === name)
  const found = await check?.run()
  if (found === undefined || Array.isArray(found))
    throw new Error(`${name}: expected exactly one finding`)
  return found as Finding
}

async function createTempDirectory(t: {
  teardown(fn: () => Promise<void>): void
}): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'skein-doctor-'))
  t.teardown(() => rm(path, { recursive: true }))
  return path
}

test('the doctor runs every check and gives advice for each one that does not pass', async (t) => {
  const dataDirectory = join(await createTempDirectory(t), 'not', 'there')
  const findings = await runDoctorChecks({ dataDirectory, listenAddress: '127.0.0.1:0' })
  const checks = findings.map((finding) => finding.check)
  for (const name of ['clock', 'data directory', 'disk latency', 'mesh port', 'control groups']) {
    t.true(checks.includes(name), name)
  }
  for (const { check, level, advice } of findings)
    t.is(advice === undefined, level === 'pass', check)
})

test('an implausible clock produces a warning', async (t) => {
  const clockAt = (wallMs: number): Clock => ({ ...systemClock, wallMs: () => wallMs })
  const levels: string[] = []
  for (const wallMs of [0, Date.UTC(2026, 0, 2), Date.now()]) {
    levels.push((await run(hostChecks({ clock: clockAt(wallMs) }), 'clock')).level)
  }
  t.is(levels[0], 'warn')
  t.is(levels[2], 'pass')
})

test('missing features are reported on a bare host', async (t) => {
  const root = await createTempDirectory(t)
  const paths = { proc: '/proc', sys: root, etc: root, path: root }
  const bare = hostChecks({ clock: systemClock }, paths)
  t.regex(
    (await run(bare, 'control groups')).message,
    /not available: resource limits are not enforced/,
  )
  t.regex((await run(bare, 'container runtime')).message, /neither crun nor runc/)
  t.regex((await run(bare, 'name servers')).message, /not external names/)
  await mkdir(join(root, 'fs/cgroup'), { recursive: true })
  await writeFile(join(root, 'fs/cgroup/cgroup.controllers'), 'cpuset cpu pids\n')
  await writeFile(join(root, 'runc'), '')
  await writeFile(join(root, 'resolv.conf'), 'nameserver 192.0.2.1\n')
  t.regex((await run(bare, 'control groups')).message, /without memory/)
  t.regex((await run(bare, 'container runtime')).message, /runc without conmon/)
  t.like(await run(bare, 'name servers'), { level: 'pass', message: '192.0.2.1' })
})

kernelTest(
  'a firewall that drops forwarded traffic is reported with advice',
  async (t, sandbox) => {
    const { netns, run: sh } = sandbox
    const daemon = { nodeId: '', meshPorts: [], dataPathPort: 5000 }
    const runCheck = async (): Promise<readonly Finding[]> => {
      const checks = networkChecks(
        { listenAddress: '127.0.0.1:7000', daemon },
        { proc: '/proc', netns },
      )
      const found = await checks.find(({ name }) => name === 'host firewall')?.run()
      return Array.isArray(found) ? (found as readonly Finding[]) : []
    }
    t.deepEqual(
      (await runCheck()).map(({ level }) => level),
      ['pass'],
    )
    sh(
      `nft 'table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }'`,
    )
    const [finding, ...more] = await runCheck()
    t.is(finding?.level, 'warn')
    t.regex(finding?.message ?? '', /chain FORWARD of the host's table ip filter drops by default/)
    t.regex(finding?.advice ?? '', /^accept forwarded traffic from and to/)
    t.deepEqual(more, [])
    sh(`nft 'table ip filter { chain INPUT { type filter hook input priority 0; policy drop; }; }'`)
    t.regex((await runCheck()).at(-1)?.advice ?? '', /UDP 5000 and TCP 7000 from other nodes$/)
  },
)

test('a port in use is a warning, and an address of another host is a failure', async (t) => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => void server.close())
  const { port } = server.address() as AddressInfo
  const runCheck = (listenAddress: string): Promise<Finding> =>
    run(networkChecks({ listenAddress }), 'mesh port')
  t.is((await runCheck(`127.0.0.1:${port}`)).level, 'warn')
  t.is((await runCheck('192.0.2.77:2377')).level, 'fail')
  const daemon = { nodeId: '', meshPorts: [port], dataPathPort: 4789 }
  const own = await run(networkChecks({ listenAddress: `127.0.0.1:${port}`, daemon }), 'mesh port')
  t.like(own, { level: 'pass', message: `port ${port} is in use by this node` })
})

test('an in-memory data directory is a failure, and a slow disk is a warning', async (t) => {
  const dataDirectory = '/dev/shm'
  const space = await run(
    storageChecks({ clock: systemClock }, { dataDirectory }),
    'data directory',
  )
  t.is(space.level, 'fail')
  let nowMs = 0
  const slow: Clock = { ...systemClock, monotonicMs: () => (nowMs += 40) }
  const diskDirectory = await createTempDirectory(t)
  const checks = storageChecks({ clock: slow }, { dataDirectory: diskDirectory })
  const latency = await run(checks, 'disk latency')
  t.regex(latency.message, /median 40\.0 ms/)
  t.is(latency.level, 'warn')
  t.is(worstLevel([space, latency]), 'fail')
})

test('a single disk stall is a warning even if the median is good', async (t) => {
  let clockReads = 0
  const stalling: Clock = {
    ...systemClock,
    monotonicMs: () => {
      clockReads += 1
      return clockReads >= 20 ? clockReads + 2_000 : clockReads
    },
  }
  const checks = storageChecks({ clock: stalling }, { dataDirectory: await createTempDirectory(t) })
  const latency = await run(checks, 'disk latency')
  t.is(latency.level, 'warn')
  t.regex(latency.message, /^stalled for 2\.0 s: .*median 1\.0 ms/)
})

test('the memory check uses the limit of the control group or of an ancestor', async (t) => {
  const root = await createTempDirectory(t)
  const runCheck = (): Promise<Finding> =>
    run(
      hostChecks({ clock: systemClock }, { proc: root, sys: root, etc: root, path: '' }),
      'memory',
    )
  const write = async (group: string, files: Readonly<Record<string, string>>): Promise<void> => {
    await mkdir(join(root, 'fs/cgroup', group), { recursive: true })
    for (const [name, text] of Object.entries(files)) {
      await writeFile(join(root, 'fs/cgroup', group, name), text)
    }
  }
  await mkdir(join(root, 'self'))
  t.notRegex((await runCheck()).message, /control group/)

  await writeFile(join(root, 'self/cgroup'), '0::/board/skein\n')
  await write('board/skein', { 'memory.max': 'max\n', 'memory.current': '52428800\n' })
  await write('board', {
    'memory.max': '134217728\n',
    'memory.current': '83886080\n',
    'memory.stat': 'anon 1\ninactive_file 20971520\n',
  })
  t.is((await runCheck()).message, '68 MiB of 128 MiB free (limited by control group /board)')

  await writeFile(join(root, 'self/cgroup'), '5:devices:/\n4:memory:/old\n0::/\n')
  await write('memory/old', {
    'memory.limit_in_bytes': '134217728\n',
    'memory.usage_in_bytes': '33554432\n',
  })
  t.is((await runCheck()).message, '96 MiB of 128 MiB free (limited by control group /old)')
})

test('read-only sysctls and a small connection tracking table are reported', async (t) => {
  const root = await createTempDirectory(t)
  const runCheck = (): Promise<Finding> =>
    run(networkChecks({ listenAddress: '127.0.0.1:0' }, { proc: root }), 'kernel settings')
  const isRoot = process.getuid?.() === 0
  t.is((await runCheck()).level, isRoot ? 'fail' : 'pass')
  await mkdir(join(root, 'sys/net/ipv4/conf/all'), { recursive: true })
  await mkdir(join(root, 'sys/net/netfilter'), { recursive: true })
  await writeFile(join(root, 'sys/net/ipv4/ip_forward'), '0\n')
  t.like(await runCheck(), { level: 'pass' })
  t.regex((await runCheck()).message, /Skein will enable it/)
  await writeFile(join(root, 'sys/net/netfilter/nf_conntrack_max'), '1024\n')
  t.like(await runCheck(), {
    level: 'warn',
    message: 'the kernel tracks at most 1024 connections and drops any beyond that',
  })
  const layers = hostChecks(
    { clock: systemClock },
    { proc: root, sys: root, etc: root, path: root },
  )
  t.is((await run(layers, 'layers')).level, 'warn')
  await writeFile(join(root, 'filesystems'), 'nodev\toverlay\n')
  t.is((await run(layers, 'layers')).level, 'pass')
})
