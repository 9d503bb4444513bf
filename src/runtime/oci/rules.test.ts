import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import { SerialQueues } from '../../base/serial-queue.ts'
import type { TaskPlan } from '../executor.ts'
import { testPlan } from '../testing/test-plans.ts'
import { containerCapabilities, decodeCapabilityMask } from './security/capabilities.ts'
import { ALL_CAPABILITIES, DEFAULT_CAPABILITIES } from '../../formats/capabilities.ts'
import { searchDomains } from '../../host/resolv-conf.ts'
import { writeContainerFiles } from './container-files.ts'
import { clampLimits, parseLimits, runtimeJson } from './host-limits.ts'
import { withImageVolumes } from '../../store/specs/mount-options.ts'
import { sortMounts, resolveSpecMounts, systemMounts } from '../shared/mounts.ts'
import { customSeccompFilter } from './security/custom-seccomp.ts'
import { seccompFilter } from './security/seccomp.ts'
import { containerLabels, readSelinuxLabels, type SelinuxLabels } from './security/selinux.ts'
import { buildOciSpec } from './spec.ts'
import { labelsOf } from './standalone-spec.ts'
import { resolveUser } from '../shared/user.ts'

const ALL = new Set(ALL_CAPABILITIES)
const HOST = {
  capabilities: ALL,
  hard: new Map(),
  isInUserNamespace: false,
  oomScoreAdj: -500,
  canSetNetworkSysctls: true,
  thermalPaths: ['/hot'],
}
const CGROUPS = { mode: 'v2', limits: new Set<never>(), isReadOnly: false } as const

interface SpecShape {
  readonly root: { readonly readonly: boolean }
  readonly process: {
    readonly noNewPrivileges: boolean
    readonly capabilities: { readonly ambient: readonly string[] }
    readonly oomScoreAdj: number
    readonly apparmorProfile?: string
    readonly selinuxLabel?: string
  }
  readonly mounts: readonly { readonly destination: string }[]
  readonly linux: {
    readonly namespaces: readonly { type: string; path?: string }[]
    readonly maskedPaths: readonly string[]
    readonly sysctl: Readonly<Record<string, string>>
    readonly mountLabel?: string
    readonly seccomp?: object
  }
}

test('a container gets Docker’s fourteen capabilities', (t) => {
  t.deepEqual(containerCapabilities([], [], ALL), DEFAULT_CAPABILITIES)
  t.is(DEFAULT_CAPABILITIES.length, 14)
})

test('capabilities are added and dropped with or without CAP_, and ALL means all', (t) => {
  t.deepEqual(containerCapabilities(['net_admin'], ['ALL'], ALL), ['CAP_NET_ADMIN'])
  t.deepEqual(containerCapabilities(['ALL'], [], ALL), [...ALL_CAPABILITIES].toSorted())
  t.false(containerCapabilities([], ['CAP_CHOWN'], ALL).includes('CAP_CHOWN'))
  t.throws(() => containerCapabilities(['FLY'], [], ALL), { message: /"FLY"/ })
})

test('capabilities that the agent itself lacks are not requested', (t) => {
  const available = decodeCapabilityMask('00000000000000ff')
  t.deepEqual([...available], ALL_CAPABILITIES.slice(0, 8))
  t.true(containerCapabilities(['SYS_ADMIN'], [], available).every((name) => available.has(name)))
})

test('resource limits are clamped to our own hard limits when we cannot raise them', (t) => {
  const text = `Limit                     Soft Limit           Hard Limit           Units
Max open files            1024                 4096                 files
Max processes             unlimited            unlimited            processes
`
  const hard = parseLimits(text)
  t.is(hard.get('RLIMIT_NOFILE'), 4096)
  const ulimits = [{ Name: 'nproc', Soft: 10, Hard: 20 }]
  const host = { ...HOST, hard }
  t.deepEqual(clampLimits(ulimits, { ...host, capabilities: new Set() }), [
    { type: 'RLIMIT_NOFILE', soft: 4096, hard: 4096 },
    { type: 'RLIMIT_NPROC', soft: 10, hard: 20 },
  ])
  t.deepEqual(clampLimits([], host)[0], { type: 'RLIMIT_NOFILE', soft: 1_048_576, hard: 1_048_576 })
  t.like(clampLimits([], { ...host, isInUserNamespace: true }), [{ soft: 4096, hard: 4096 }])
})

test('an unlimited resource is written as RLIM_INFINITY, and user strings are unchanged', (t) => {
  const rlimits = clampLimits([{ Name: 'core', Soft: -1, Hard: -1 }], HOST)
  const text = '"hard":18446744073709552000'
  const written = runtimeJson({ rlimits, text })
  t.regex(written, /"type":"RLIMIT_CORE","soft":18446744073709551615,"hard":18446744073709551615/)
  t.is((JSON.parse(written) as { text: string }).text, text)
})

test('containers see cgroups read-only on every host that has cgroups', (t) => {
  const modes = ['v1', 'v2', 'hybrid', 'none'] as const
  const seen = modes.filter((mode) =>
    systemMounts({ ...CGROUPS, mode }).some((mount) => mount.type === 'cgroup'),
  )
  t.deepEqual(seen, ['v1', 'v2', 'hybrid'])
})

test('the namespaces match the cgroup version, and a given network is joined', async (t) => {
  const context = { dataDirectory: await mkdtemp(join(tmpdir(), 'skein-agent-')), rootfs: '/none' }
  t.teardown(() => rm(context.dataDirectory, { recursive: true }))
  const Sysctls = { 'net.ipv4.ping_group_range': '5 5' }
  const container = { ReadOnly: true, Sysctls, OomScoreAdj: 500 }
  const plan = await testPlan(context, { container })
  const build = (mode: 'v1' | 'v2', networkNamespace: string, taskPlan = plan): SpecShape =>
    buildOciSpec({
      devices: { nodes: [], rules: [] },
      plan: taskPlan,
      argv: ['sh'],
      env: [],
      cwd: '/',
      user: { uid: 0, gid: 0, additionalGids: [], home: '/root' },
      rootPath: 'rootfs',
      mounts: ['/etc/hosts', '/etc'].map((destination) => {
        return { destination, type: 'bind', source: '/', options: [] }
      }),
      hasTerminal: false,
      noNewPrivileges: false,
      networkNamespace,
      cgroupsPath: '/skein/x',
      host: HOST,
      appArmorProfile: 'docker-default',
      labels: { process: 'p', files: 'f' },
      cgroups: { ...CGROUPS, mode },
      seccomp: (capabilities) => seccompFilter(capabilities, 'x64'),
    }) as unknown as SpecShape
  const types = (spec: SpecShape): string[] => spec.linux.namespaces.map(({ type }) => type)
  const v2 = build('v2', '/run/netns/n')
  t.deepEqual(types(v2), ['pid', 'ipc', 'uts', 'mount', 'network', 'cgroup'])
  t.is(v2.linux.namespaces.find(({ type }) => type === 'network')?.path, '/run/netns/n')
  t.true(v2.root.readonly)
  t.false(v2.process.noNewPrivileges, 'setuid programs work as under Docker')
  t.is(v2.process.oomScoreAdj, 500)
  t.is(v2.process.apparmorProfile, 'docker-default')
  t.deepEqual([v2.process.selinuxLabel, v2.linux.mountLabel], ['p', 'f'])
  const Privileges = { AppArmor: { Mode: 'disabled' }, Seccomp: { Mode: 'unconfined' } }
  const unconfined = build('v2', '', await testPlan(context, { container: { Privileges } }))
  t.deepEqual(
    [unconfined.process.apparmorProfile, unconfined.linux.seccomp],
    ['unconfined', undefined],
  )
  t.is(unconfined.process.oomScoreAdj, 0, "the daemon's score is not inherited")
  t.true(v2.linux.maskedPaths.includes('/hot'))
  const settings = { 'net.ipv4.ip_unprivileged_port_start': '0', ...Sysctls }
  t.deepEqual(v2.linux.sysctl, settings, 'the user’s sysctls take precedence')
  const etc = v2.mounts
    .map(({ destination }) => destination)
    .filter((location) => location.startsWith('/etc'))
  t.deepEqual(etc, ['/etc', '/etc/hosts'], 'no mount hides another')
  t.deepEqual(v2.process.capabilities.ambient, [])
  t.false(types(build('v1', '/run/netns/n')).includes('cgroup'))
  const task = { ...plan.task, networks: [{ networkId: 'host', aliases: [] }] }
  const onHost = build('v2', '/run/netns/n', { ...plan, task })
  t.false(types(onHost).includes('network'), "the task shares the host's network namespace")
  t.deepEqual(onHost.linux.sysctl, Sysctls, 'the default sysctls are not applied to the host')
})

test('SELinux: each container has its own categories unless overridden', async (t) => {
  const root = await mkdtemp(join(tmpdir(), 'skein-agent-'))
  t.teardown(() => rm(root, { recursive: true }))
  const write = async (path: string, text: string): Promise<void> => {
    await mkdir(dirname(join(root, path)), { recursive: true })
    await writeFile(join(root, path), text)
  }
  t.is(await readSelinuxLabels(`${root}/`), undefined, 'the kernel has no SELinux')
  await write('sys/fs/selinux/enforce', '1')
  t.is(await readSelinuxLabels(`${root}/`), undefined, 'the policy has no container contexts')
  await write('etc/selinux/config', '# SELINUXTYPE=\nSELINUXTYPE=mls\n')
  const contexts = 'process = "u:r:container_t:s0"\nfile = "u:object_r:files_t:s0"\n'
  await write('etc/selinux/mls/contexts/lxc_contexts', contexts)
  const host = { process: 'u:r:container_t:s0', files: 'u:object_r:files_t:s0' }
  t.deepEqual(await readSelinuxLabels(`${root}/`), host)

  const { process, files } = containerLabels('one', host)
  const level = /^u:r:container_t:(s0:c\d+,c\d+)$/.exec(process ?? '')?.[1]
  t.is(files, `u:object_r:files_t:${level}`)
  t.deepEqual(
    containerLabels('one', host),
    { process, files } as SelinuxLabels,
    'the labels are stable across restarts',
  )
  t.not(containerLabels('other', host).files, files)
  t.is(containerLabels('one', host, { Level: '' }).files, files)
  t.deepEqual(containerLabels('one', host, { Type: 'spc_t', Level: 's0:c7' }), {
    process: 'u:r:spc_t:s0:c7',
    files: 'u:object_r:files_t:s0:c7',
  })
  t.is(containerLabels('one', host, { Disable: true }).process, undefined)
})

test("SELinux: the host's namespaces remove the label, and Z gives a service one label", async (t) => {
  const root = await mkdtemp(join(tmpdir(), 'skein-agent-'))
  t.teardown(() => rm(root, { recursive: true }))
  const host = { process: 'u:r:container_t:s0', files: 'u:object_r:files_t:s0' }
  const { task } = await testPlan({ dataDirectory: root, rootfs: '/none' }, {})
  const ContainerSpec = { Image: 'web', Privileges: { SELinuxContext: { Level: 's0:c7' } } }
  const labelled = { ...task, spec: { ContainerSpec } }
  for (const local of [{ isPrivileged: true }, { processes: 'host' }, { ipc: 'host' }] as const) {
    t.is(labelsOf({ task, local }, host).process, undefined)
    t.is(labelsOf({ task: labelled, local }, host).process, 'u:r:container_t:s0:c7')
  }
  const labelCount = (mode: 'z' | 'Z'): number => {
    const spec = { ContainerSpec: { Image: 'web', Labels: { 'skein.relabel': `/data:${mode}` } } }
    const tasks = ['one', 'two'].map((id) => ({ ...task, id, serviceId: 'web', spec }))
    return new Set(tasks.map((item) => labelsOf({ task: item }, host).files)).size
  }
  t.deepEqual([labelCount('Z'), labelCount('z')], [1, 2])
})

test('users are found by name and number in the image’s own files', (t) => {
  const passwd = `root:x:0:0:root:/root:/bin/sh
web:x:1000:1001::/home/web:/bin/sh
1234:x:0:0::/:/bin/sh
# x
bad
`
  const group = 'root:x:0:\nweb:x:1001:\nextra:x:1005:web,other\n77:x:0:\n'
  const resolve = (user: string, groups: readonly string[] = []): object =>
    resolveUser({ user, groups, passwd, group })
  t.deepEqual(resolve(''), { uid: 0, gid: 0, additionalGids: [0], home: '/root' })
  t.deepEqual(resolve('web'), {
    uid: 1000,
    gid: 1001,
    additionalGids: [1001, 1005],
    home: '/home/web',
  })
  t.deepEqual(resolve('1000:0'), { uid: 1000, gid: 0, additionalGids: [0], home: '/home/web' })
  t.deepEqual(resolve('77:extra', ['9']), {
    uid: 77,
    gid: 1005,
    additionalGids: [1005, 9],
    home: '/',
  })
  t.deepEqual(resolve('1234:77'), { uid: 1234, gid: 77, additionalGids: [77], home: '/' })
  t.throws(() => resolve('nobody'), { message: /unable to find user nobody/ })
  t.throws(() => resolve('0:nobody'), { message: /unable to find group nobody/ })
  t.throws(() => resolve('2147483648'), { message: /user 2147483648: ids must be between 0/ })
  t.throws(() => resolve('0:4294967295'), { message: /ids must be between 0/ })
})

test('mount errors match Docker’s, and read-only binds are recursive', async (t) => {
  const taskDirectory = await mkdtemp(join(tmpdir(), 'skein-agent-'))
  const queues = new SerialQueues()
  const context = { volumesDirectory: join(taskDirectory, 'named'), taskDirectory, queues }
  t.teardown(() => rm(taskDirectory, { recursive: true }))
  const mounts = await resolveSpecMounts(
    [
      { Type: 'tmpfs', Target: '/a/b/c', TmpfsOptions: { SizeBytes: 4096, Mode: 0o700 } },
      { Type: 'bind', Source: '/etc', Target: '/a', ReadOnly: true },
      { Type: 'volume', Source: 'data', Target: '/a/b' },
    ],
    context,
  )
  t.deepEqual(
    sortMounts(mounts).map((mount) => [mount.destination, mount.options.join()]),
    [
      ['/a', 'rbind,ro,rro,rprivate'],
      ['/a/b', 'rbind,rw,rprivate'],
      ['/a/b/c', 'nosuid,nodev,noexec,mode=700,size=4096'],
    ],
  )
  const missing = { Type: 'bind', Source: '/does/not/exist', Target: '/x' } as const
  await t.throwsAsync(resolveSpecMounts([missing], context), {
    message:
      'invalid mount config for type "bind": bind source path does not exist: /does/not/exist',
  })
  const escape = { Type: 'volume', Source: '../x', Target: '/x' } as const
  await t.throwsAsync(resolveSpecMounts([escape], context), { message: /invalid volume name/ })
  const tmpfsMounts = (...Options: string[][]) => {
    return resolveSpecMounts([{ Type: 'tmpfs', Target: '/x', TmpfsOptions: { Options } }], context)
  }
  const [tmpfs] = await tmpfsMounts(['exec'], ['uid', '1000'])
  t.is(tmpfs?.options.join(), 'nosuid,nodev,exec,mode=1777,uid=1000')
  for (const option of [['bind'], ['uid', 'web'], ['uid', '0,remount'], ['size', '']]) {
    await t.throwsAsync(tmpfsMounts(option), { message: /: invalid tmpfs option "/ })
  }
})

test('mounting Docker’s socket gives this node’s API if dockerd is not installed', async (t) => {
  const base = { volumesDirectory: '/none', taskDirectory: '/none', queues: new SerialQueues() }
  const context = { ...base, apiSocket: () => Promise.resolve('/run/skein/skein.sock') }
  const resolveSource = async (
    Source: string,
    location: Parameters<typeof resolveSpecMounts>[1] = context,
  ) => {
    return (await resolveSpecMounts([{ Type: 'bind', Source, Target: '/x' }], location))[0]?.source
  }
  for (const path of ['/var/run/docker.sock', '/run/docker.sock']) {
    t.is(await resolveSource(path), existsSync(path) ? path : '/run/skein/skein.sock')
  }
  await t.throwsAsync(resolveSource('/run/other.sock'), { message: /does not exist/ })
})

test('an image’s volumes do not hide the service’s mounts', (t) => {
  const mounts = [
    { Type: 'volume', Source: 'db', Target: '/data' },
    { Type: 'volume', Source: 'log', Target: '/var/log/' },
  ] as const
  const imageVolumes = ['/data/', '/data/db', '/var/log', '/database/', '/database', 'relative']
  const added = withImageVolumes(mounts, imageVolumes).slice(mounts.length)
  t.deepEqual(
    added.map(({ Target }) => Target),
    ['/database', '/relative'],
  )
})

function allowedSyscalls(
  capabilities: readonly string[],
  architecture = 'x64',
): ReadonlySet<string> {
  return new Set(seccompFilter(capabilities, architecture).syscalls[0]?.names)
}

test('the system call filter allows ordinary calls and widens only with capabilities', (t) => {
  const defaults = allowedSyscalls(DEFAULT_CAPABILITIES)
  for (const name of ['read', 'openat', 'futex', 'epoll_wait', 'chroot', 'arch_prctl']) {
    t.true(defaults.has(name), name)
  }
  for (const name of ['mount', 'bpf', 'init_module', 'kexec_load', 'keyctl', 'reboot', 'unshare']) {
    t.false(defaults.has(name), name)
  }
  t.true(allowedSyscalls([...DEFAULT_CAPABILITIES, 'CAP_SYS_ADMIN']).has('mount'))
  t.false(allowedSyscalls([]).has('chroot'))
  t.true(allowedSyscalls([], 'arm64').has('cacheflush'))
  t.true(allowedSyscalls([], 'vax').has('read'), 'unknown architectures also get a filter')
})

test('without CAP_SYS_ADMIN, clone cannot create namespaces and clone3 returns ENOSYS', (t) => {
  const rules = seccompFilter(DEFAULT_CAPABILITIES, 'x64').syscalls
  const clone = rules.find((rule) => rule.names.includes('clone'))
  t.is(clone?.args?.[0]?.op, 'SCMP_CMP_MASKED_EQ')
  const clone3 = rules.find((rule) => rule.names.includes('clone3'))
  t.is(clone3?.errnoRet, 38)
  const admin = seccompFilter(['CAP_SYS_ADMIN'], 'x64').syscalls[0]
  t.true(admin?.names.includes('clone3'))
})

test('custom seccomp rules can depend on architecture, capabilities and kernel', (t) => {
  const rule = (name: string, fields: object = {}): object => ({
    names: [name],
    action: 'SCMP_ACT_ALLOW',
    args: null,
    ...fields,
  })
  const profile = {
    defaultAction: 'SCMP_ACT_ERRNO',
    archMap: [{ architecture: 'SCMP_ARCH_X86_64', subArchitectures: ['SCMP_ARCH_X86'] }],
    syscalls: [
      rule('read'),
      rule('arm', { includes: { arches: ['arm64'] } }),
      rule('mount', { includes: { caps: ['CAP_SYS_ADMIN'] } }),
      rule('clone', { excludes: { caps: ['CAP_SYS_ADMIN'] } }),
      rule('ptrace', { includes: { minKernel: '4.8' } }),
      rule('new', { includes: { minKernel: '7.0' } }),
    ],
  }
  const text = Buffer.from(JSON.stringify(profile)).toString('base64')
  const context = { architecture: 'x64', kernel: '6.1.0-13-amd64' }
  const allowed = (capabilities: readonly string[]): readonly string[] =>
    customSeccompFilter(text, { ...context, capabilities }).syscalls.flatMap((entry) => entry.names)
  t.deepEqual(allowed([]), ['read', 'clone', 'ptrace'])
  t.deepEqual(allowed(['CAP_SYS_ADMIN']), ['read', 'mount', 'ptrace'])
  const { architectures } = customSeccompFilter(JSON.stringify(profile), {
    ...context,
    capabilities: [],
  })
  t.deepEqual(architectures, ['SCMP_ARCH_X86_64', 'SCMP_ARCH_X86'])
  t.throws(() => customSeccompFilter('{}', { ...context, capabilities: [] }), {
    code: 'INVALID_ARGUMENT',
  })
})

test('containers cannot open AF_VSOCK or AF_ALG sockets', (t) => {
  const rules = seccompFilter(DEFAULT_CAPABILITIES, 'x64').syscalls
  const sockets = rules
    .filter((rule) => rule.names.includes('socket'))
    .map((rule) => rule.args?.[0])
  const comparisons: Readonly<Record<string, (family: number, value: number) => boolean>> = {
    SCMP_CMP_LT: (family, value) => family < value,
    SCMP_CMP_EQ: (family, value) => family === value,
    SCMP_CMP_GT: (family, value) => family > value,
  }
  const [alg, vsock, last] = [38, 40, 45]
  for (let family = 0; family <= last; family += 1) {
    const isAllowed = sockets.some((rule) => {
      return comparisons[rule?.op ?? '']?.(family, rule?.value ?? 0)
    })
    t.is(isAllowed, family !== alg && family !== vsock, `family ${family}`)
  }
})

test("resolv.conf has the node's resolver and the spec's search domains and options", async (t) => {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-rules-'))
  t.teardown(() => rm(dataDirectory, { recursive: true }))
  const context = { dataDirectory, rootfs: '/' }
  const DNSConfig = {
    Nameservers: ['192.0.2.9'],
    Search: ['corp.example', 'example'],
    Options: ['ndots:2'],
  }
  const text = async (plan: TaskPlan): Promise<string> => {
    await writeContainerFiles(plan)
    return await readFile(join(plan.directory, 'resolv.conf'), 'utf8')
  }
  const networking = {
    cidr: '10.0.0.2/24',
    gateway: '10.0.0.1',
    bridge: 'sk0',
    nameservers: ['10.0.0.1'],
  }
  const plan = await testPlan(context, { container: { DNSConfig }, networking })
  t.is(
    await text(plan),
    'nameserver 10.0.0.1\nsearch corp.example example\noptions ndots:2\n',
    'the node’s resolver forwards to the spec’s servers',
  )
  t.deepEqual(searchDomains('search old\nsearch  corp.example example\n'), [
    'corp.example',
    'example',
  ])
  t.deepEqual(searchDomains('# search none\nsearch .\nnameserver ::1\n'), [])
  const networks = [{ networkId: 'host', aliases: [] }]
  const onHost = await text({ ...plan, task: { ...plan.task, networks } })
  t.regex(onHost, /^nameserver 192.0.2.9$/m)
  t.is(onHost.match(/^nameserver/gm)?.length, 1, "the spec's server replaces the host's")
  t.is(onHost.match(/^search/gm)?.length, 1)
})
