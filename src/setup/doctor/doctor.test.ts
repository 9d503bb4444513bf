/** Tests the doctor against this host and against fake hosts built from temporary files. */
import { mkdir, mkdtemp, rm, utimes, writeFile } from 'node:fs/promises'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { KERNEL_FEATURES, moduleName } from '../../host/requirements/kernel-options.ts'
import { kernelTest } from '../../network/netlink/testing/sandbox.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { runDoctorChecks, worstLevel } from './doctor.ts'
import type { Check, Finding } from './finding.ts'
import { hostChecks } from './host-checks.ts'
import { kernelOptionsCheck } from './kernel-options-check.ts'
import { networkChecks } from './network-checks.ts'
import { programChecks } from './program-checks.ts'
import { watchdogCheck } from './watchdog-check.ts'
import { storageChecks } from './storage-checks.ts'
import { featureHooks } from '../../cli/commands.ts'

async function findingsOf(checks: readonly Check[], name: string): Promise<Finding[]> {
  return [(await checks.find((candidate) => candidate.name === name)?.run()) ?? []].flat()
}

async function run(checks: readonly Check[], name: string): Promise<Finding> {
  const [found, ...others] = await findingsOf(checks, name)
  if (found === undefined || others.length > 0)
    throw new Error(`${name}: expected exactly one finding`)
  return found
}

/** Returns a line for each finding, without the part of its message that `omitted` matches. */
async function report(checks: readonly Check[], name: string, omitted = /^/): Promise<string[]> {
  const findings = await findingsOf(checks, name)
  return findings.map(({ level, message }) => `${level}: ${message.replace(omitted, '')}`)
}

type Files = Readonly<Record<string, string | Uint8Array>>

async function writeFiles(root: string, files: Files): Promise<void> {
  for (const [path, content] of Object.entries(files)) {
    await mkdir(dirname(join(root, path)), { recursive: true })
    await writeFile(join(root, path), content)
  }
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
  const featureChecks = featureHooks('doctorChecks').flat()
  const findings = await runDoctorChecks({
    dataDirectory,
    listenAddress: '127.0.0.1:0',
    featureChecks,
  })
  const checks = findings.map((finding) => finding.check)
  for (const name of ['clock', 'data directory', 'disk latency', 'mesh port', 'control groups']) {
    t.true(checks.includes(name), name)
  }
  t.regex(checks.join(), /upgrades,builds,backups,tracing/)
  for (const { check, level, advice } of findings)
    t.is(advice === undefined, level === 'pass', check)
})

test('a hardware watchdog that is missing or off produces a warning', async (t) => {
  const sysfs = await createTempDirectory(t)
  const check = (): Promise<Finding> => run([watchdogCheck(sysfs)], 'watchdog')
  t.regex((await check()).message, /^no hardware watchdog was found/)
  await mkdir(join(sysfs, 'watchdog0'))
  await writeFile(join(sysfs, 'watchdog0/state'), 'inactive\n')
  t.regex((await check()).advice ?? '', /--hardware-watchdog/)
  await writeFile(join(sysfs, 'watchdog0/state'), 'active\n')
  t.is((await check()).level, 'pass')
})

test('an implausible clock produces a warning', async (t) => {
  const clockAt = (wallMs: number): Clock => ({ ...systemClock, wallMs: () => wallMs })
  const levels: string[] = []
  const root = await createTempDirectory(t)
  const modified = new Date('2026-06-01')
  await utimes(root, modified, modified)
  const paths = { proc: root, sys: root, etc: root }
  for (const wallMs of [0, Date.UTC(2026, 0, 2), modified.getTime()]) {
    levels.push((await run(hostChecks({ clock: clockAt(wallMs) }, paths), 'clock')).level)
  }
  t.deepEqual(levels, ['warn', 'warn', 'pass'])
})

test('missing features are reported on a bare host', async (t) => {
  const root = await createTempDirectory(t)
  const bare = hostChecks({ clock: systemClock }, { proc: root, sys: root, etc: root })
  await writeFiles(root, { 'self/mounts': '', cmdline: 'cgroup_disable=memory\n' })
  t.regex((await report(bare, 'control groups')).join(), /limits are not enforced, .* no cgroups/)
  t.regex((await report(bare, 'name servers')).join(), /^pass: .*not external names/)
  await writeFiles(root, {
    'self/mounts': `cgroup2 ${root}/fs/cgroup cgroup2 rw 0 0\n`,
    'fs/cgroup/cgroup.controllers': 'cpuset cpu pids\n',
    'resolv.conf': 'nameserver 192.0.2.1\n',
  })
  const [limits = '', reserve = ''] = await report(bare, 'control groups')
  t.regex(limits, /^warn: memory limits .* cgroup_disable=memory$/)
  t.regex(reserve, /^warn: no memory is reserved, so a leaking container/)
  t.like(await run(bare, 'name servers'), { level: 'pass', message: '192.0.2.1' })
})

/** Returns the checks of a host whose only programs are scripts that print the given output. */
async function checksWith(
  t: ExecutionContext,
  outputs: Readonly<Record<string, string>>,
  options = {},
) {
  const root = await createTempDirectory(t)
  for (const [name, text] of Object.entries(outputs)) {
    await writeFile(join(root, name), `#!/bin/sh\necho '${text}'\n`, { mode: 0o755 })
  }
  return programChecks({ dataDirectory: root, ...options }, (file) =>
    file in outputs ? join(root, file) : undefined,
  )
}

test('the doctor fails if the node cannot run tasks', async (t) => {
  const runtime = async (outputs: Record<string, string>, options = {}): Promise<string> =>
    (await report(await checksWith(t, outputs, options), 'container runtime')).join()
  const missing = 'neither crun nor runc found, so'
  t.is(await runtime({}), `fail: ${missing} this node cannot run tasks`)
  t.regex(await runtime({}, { daemonRuntime: 'crun+conmon' }), /^fail/)
  t.regex(await runtime({ crun: '', conmon: '' }, { daemonRuntime: 'none' }), /^fail/)
  t.is(await runtime({}, { isolation: 'chroot' }), `warn: ${missing} tasks run as plain processes`)
  t.is(
    await runtime({}, { daemonRuntime: 'containerd' }),
    `warn: ${missing} tasks run with containerd`,
  )
  t.regex(await runtime({ runc: '' }), /^warn: runc without conmon/)

  const findings = await findingsOf(
    await checksWith(t, { ip: '', mount: '', nsenter: '' }),
    'programs',
  )
  t.like(findings.slice(1), [
    {
      level: 'fail',
      message: 'not installed: nftables, needed for container networks and published ports',
    },
    {
      level: 'warn',
      message: 'not installed: groupadd, needed for creating the groups that may use the daemon',
    },
  ])
  t.regex(findings[1].advice, /install nftables \(without a network, /)
})

test('the doctor fails if a required program does not run', async (t) => {
  const checks = await checksWith(t, { crun: "'; exit 1; '" })
  t.regex((await report(checks, 'programs')).join('\n'), /^fail: crun does not run/m)
})

test("old programs are reported, unless their distribution's package has the fix", async (t) => {
  const ubuntu = {
    ip: '',
    mount: '',
    groupadd: '',
    nsenter: '',
    crun: 'crun version 0.17',
    conmon: 'conmon version 2.0.25',
    nft: 'nftables v1.0.2 (Lester Gooch)',
    tpm2_unseal: 'tool="tpm2_unseal" version="5.2"',
    'dpkg-query': '2.0.25+ds1-1.1',
  }
  t.deepEqual(await report(await checksWith(t, ubuntu), 'programs', /: it.*| \(\S+\)/g), [
    'pass: from this host: crun 0.17, iproute2, mount, util-linux, groupadd',
    'warn: conmon 2.0.25 has a known bug',
    'warn: nftables 1.0.2 has a known bug',
    'warn: tpm2-tools 5.2 is too old for unlocking a manager with a TPM',
  ])
  const newer = { nft: 'nftables v1.0.10', tpm2_unseal: 'version="5.4"' }
  const patched = await checksWith(t, {
    ...ubuntu,
    ...newer,
    'dpkg-query': '2.0.25+ds1-1.1+deb11u1',
  })
  t.deepEqual(await report(patched, 'programs', / \(\S+\)/g), [
    'pass: from this host: crun 0.17, conmon 2.0.25, iproute2, nftables 1.0.10, ' +
      'mount, util-linux, groupadd, tpm2-tools 5.4',
  ])
})

const MODULES = KERNEL_FEATURES.flatMap(({ modules }) => modules)

function kernelConfig(...without: readonly string[]): string {
  const flags = KERNEL_FEATURES.flatMap((feature) => feature.flags)
  const line = (option: string): string =>
    without.includes(option)
      ? `# CONFIG_${option} is not set`
      : `CONFIG_${option}=${MODULES.includes(option) ? 'm' : 'y'}`
  return [...flags, ...MODULES].map(line).join('\n')
}

async function kernelReport(t: ExecutionContext, files: Files): Promise<string[]> {
  const root = await createTempDirectory(t)
  await writeFiles(root, files)
  return await report([kernelOptionsCheck(root, '5.15')], 'kernel options')
}

test("the options that a Jetson's kernel lacks are named, and so is missing BTF", async (t) => {
  const jetson = ['NFT_CT', 'NFT_NAT', 'NFT_MASQ', 'NF_CONNTRACK_ZONES', 'IP_MULTIPLE_TABLES']
  t.deepEqual(await kernelReport(t, { 'proc/config.gz': gzipSync(kernelConfig(...jetson)) }), [
    'warn: the kernel lacks CONFIG_NFT_CT, CONFIG_NFT_NAT and CONFIG_NFT_MASQ, needed for ' +
      'container networks and outside access',
    'warn: the kernel lacks CONFIG_IP_MULTIPLE_TABLES and CONFIG_NF_CONNTRACK_ZONES, needed for ' +
      'overlay networks and load balancing',
  ])
  t.deepEqual(await kernelReport(t, { 'boot/config-5.15': kernelConfig('DEBUG_INFO_BTF') }), [
    'pass: the required options are enabled; unavailable: skein trace (lacks CONFIG_DEBUG_INFO_BTF)',
  ])
  t.regex((await kernelReport(t, {})).join(), /^pass: not checked/)
})

test('a module that is not installed is named, with or without a configuration', async (t) => {
  const installed = MODULES.map(moduleName).filter((name) => !['vxlan', 'veth'].includes(name))
  const files = {
    'lib/modules/5.15/modules.dep': installed.map((name) => `kernel/${name}.ko.xz:\n`).join(''),
    'lib/modules/5.15/modules.builtin': 'kernel/drivers/net/veth.ko\n',
  }
  const expected = [
    'warn: the kernel lacks the module vxlan, needed for overlay networks and load balancing',
  ]
  t.deepEqual(await kernelReport(t, files), expected)
  t.deepEqual(await kernelReport(t, { ...files, 'boot/config-5.15': kernelConfig() }), expected)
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
    t.regex(finding?.message ?? '', /chain FORWARD of the host's table ip filter blocks/)
    t.regex(finding?.advice ?? '', /^accept forwarded traffic from and to/)
    t.deepEqual(more, [])
    sh(`nft 'table ip filter { chain INPUT { type filter hook input priority 0; policy drop; }; }'`)
    t.regex((await runCheck()).at(-1)?.advice ?? '', /^accept input to 5000\/udp, 7000\/tcp$/)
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
    run(hostChecks({ clock: systemClock }, { proc: root, sys: root, etc: root }), 'memory')
  const write = (group: string, files: Files): Promise<void> =>
    writeFiles(join(root, 'fs/cgroup', group), files)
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
  const layers = hostChecks({ clock: systemClock }, { proc: root, sys: root, etc: root })
  t.is((await run(layers, 'layers')).level, 'warn')
  await writeFile(join(root, 'filesystems'), 'nodev\toverlay\n')
  t.is((await run(layers, 'layers')).level, 'pass')
})
