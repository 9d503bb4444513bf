import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, readdirSync, readlinkSync } from 'node:fs'
import { createServer } from 'node:http'
import { chown, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { timeoutSignal } from '../../base/testing/until.ts'
import { systemClock } from '../../base/clock.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { firstMissing, testUnless, type MissingPrerequisite } from '../../base/testing/needs.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import { BridgeTaskNetworks, bridgeName, networkNamespacePath } from '../bridge-task-networks.ts'
import type { TaskNetworking } from '../executor.ts'
import { capabilityConformance } from '../testing/capability-conformance.ts'
import {
  executorConformance,
  readOutput,
  runTask,
  startTask,
  untilOutput,
  type ExecutorFixture,
} from '../testing/executor-conformance.ts'
import { makeRootfs } from '../testing/rootfs.ts'
import { subpathConformance } from '../testing/subpath-conformance.ts'
import { testPlan } from '../testing/test-plans.ts'
import { operationsConformance } from '../testing/operations-conformance.ts'
import {
  NESTED_CANDIDATES,
  RUNTIME_CANDIDATES,
  candidateLabel,
  probeRuntimes,
  type RuntimeCandidate,
} from './probe.ts'
import { findTool } from '../../host/find-tool.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { RUNTIME_STATE_ROOT, containerState, liveState } from './runtime.ts'
import { PROGRAM_ANNOTATION } from './security/compiled-filters.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import { chooseExecutor } from '../choose-executor.ts'
import { mountsIn } from '../../volumes/volume-mount.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import { DEFAULT_PARENT, hierarchies } from './cgroup-parent.ts'
import { requireCapability } from '../classes/runtimes.ts'

const SUBNET = '10.213.41'
const nodeId = newIdentifier(systemRandom)
const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-agent-oci-'))
const rootfs = join(dataDirectory, 'rootfs')
const log = silentLogger
const network = new BridgeTaskNetworks(
  { log },
  { nodeId: () => nodeId, addressPools: () => ['10.213.0.0/16'] },
)
const components = { clock: systemClock, random: systemRandom, log, network, copyLayers }

const rootfsMissing = firstMissing('root', 'busybox')
const fixtures = new Map<string, ExecutorFixture>()
/**
 * The runtime configurations to test. Those meant for a node that runs inside a container also work
 * on an ordinary host.
 */
const CANDIDATES = [...RUNTIME_CANDIDATES, ...NESTED_CANDIDATES]
const reasons = new Map<string, string>()
if (rootfsMissing === undefined) {
  await mkdir(rootfs)
  await makeRootfs(rootfs)
  for (const candidate of CANDIDATES) await tryCandidate(candidate)
}

async function tryCandidate(candidate: RuntimeCandidate): Promise<void> {
  const options = { dataDirectory, candidates: [candidate] }
  const { executor, rejections } = await probeRuntimes(components, options)
  const name = candidateLabel(candidate)
  if (executor !== undefined) fixtures.set(name, { executor, dataDirectory, rootfs })
  reasons.set(name, rejections.join('; '))
}

function missingRuntime(name: string): MissingPrerequisite | undefined {
  return fixtures.has(name) ? undefined : { need: name, reason: reasons.get(name) ?? '' }
}

function fixtureFor(name: string): () => ExecutorFixture {
  return () => {
    const fixture = fixtures.get(name)
    if (fixture === undefined) throw new Error(`${name} does not work on this host`)
    return fixture
  }
}

test.after.always(async () => {
  await network.dispose()
  await rm(dataDirectory, { recursive: true, force: true })
})

for (const name of CANDIDATES.map(candidateLabel)) {
  executorConformance(
    testUnless(rootfsMissing ?? missingRuntime(name)).serial,
    name,
    fixtureFor(name),
  )
  operationsConformance(
    testUnless(rootfsMissing ?? missingRuntime(name)).serial,
    name,
    fixtureFor(name),
  )
  subpathConformance(
    testUnless(rootfsMissing ?? missingRuntime(name)).serial,
    name,
    fixtureFor(name),
  )
}

const bestRuntime = [...fixtures.keys()][0]
const runtimeName = bestRuntime?.split('+')[0] ?? ''
const [firstName = ''] = reasons.keys()
const withContainers = testUnless(
  rootfsMissing ?? (bestRuntime === undefined ? missingRuntime(firstName) : undefined),
).serial
const fixture = fixtureFor(bestRuntime ?? 'no runtime')

const [, best] = [...fixtures][0] ?? []
const withCgroups = testUnless(
  best?.executor.enforcedLimits === undefined
    ? { need: 'cgroups', reason: 'no runtime can use them' }
    : undefined,
).serial
capabilityConformance(withCgroups, bestRuntime ?? firstName, fixture)

withContainers('probing finds the best runtime and gives the reason', async (t) => {
  const { executor } = await probeRuntimes(components, { dataDirectory })
  t.is(executor?.name, bestRuntime)
  t.regex(executor?.reason ?? '', /ran a test container/)
})

withContainers('probing cleans up after a daemon that was killed during a probe', async (t) => {
  const id = newIdentifier(systemRandom)
  const probes = join(dataDirectory, 'probe')
  const { executor } = fixture()
  const plan = await testPlan(fixture(), { script: 'exit 7' })
  const interrupted = { ...plan, task: { ...plan.task, id }, directory: join(probes, id, id) }
  await mkdir(interrupted.directory, { recursive: true })
  await executor.prepare(interrupted, { signal: timeoutSignal() })
  t.is((await executor.inspect(interrupted.directory)).state, 'created')
  t.is((await probeRuntimes(components, { dataDirectory })).executor?.name, bestRuntime)
  t.false(existsSync(probes))
  t.false(readFileSync('/proc/mounts', 'utf8').includes(probes))
  t.false(readdirSync(join(RUNTIME_STATE_ROOT, runtimeName)).includes(id))

  await network.probe(id)
  execFileSync('ip', ['link', 'add', `skb${id.slice(-12)}`, 'type', 'bridge'])
  execFileSync('ip', ['netns', 'add', `skein-${id}`])
  await network.probe(id)
  t.false(existsSync(networkNamespacePath(id)))
})

for (const name of ['crun', 'runc'] as const) {
  const label = `${name}+conmon`
  const withRuntime = testUnless(rootfsMissing ?? missingRuntime(label)).serial
  withRuntime(
    `${name}: the state files of a live container agree with the state command`,
    async (t) => {
      const { executor } = fixtureFor(label)()
      const stateRoot = join(RUNTIME_STATE_ROOT, name)
      const host = { hidesUnifiedTree: false, isNested: false }
      const runtime = { name, path: findTool(name) ?? '', stateRoot, ...host }
      const plan = await testPlan(fixtureFor(label)(), { script: 'sleep 600' })
      t.teardown(() => executor.remove(plan.directory))
      const states = async () => {
        const [{ state }, reported] = [
          await executor.inspect(plan.directory),
          await containerState(runtime, plan.task.id),
        ]
        return [state, liveState(runtime, plan.task.id), reported?.status]
      }
      await executor.prepare(plan, { signal: timeoutSignal() })
      t.deepEqual(await states(), ['created', 'created', 'created'])
      await executor.start(plan)
      t.deepEqual(await states(), ['running', 'running', 'running'])
    },
  )
}

withContainers('probing reports why a host cannot network containers', async (t) => {
  const broken = new BridgeTaskNetworks({ log }, { nodeId: () => nodeId, addressPools: () => [] })
  // An invalid device name makes the real tool fail.
  broken.probe = (id) => BridgeTaskNetworks.prototype.probe.call(broken, `${id.slice(0, -1)}/`)
  const options = { dataDirectory }
  const { executor, rejections } = await probeRuntimes({ ...components, network: broken }, options)
  t.is(executor, undefined)
  t.regex(rejections.join(), /cannot connect containers to a network: .*not a valid ifname/)
})

withContainers('NAT rules that cannot be loaded are a failure of the node', async (t) => {
  const limitations = new Map<string, Limitation | undefined>()
  const id = newIdentifier(systemRandom)
  const options = { nodeId: () => id, addressPools: () => ['no range'] }
  const broken = new BridgeTaskNetworks({ log, limitations }, options)
  t.teardown(() => broken.dispose())
  const networking = { cidr: '10.213.141.2/24', gateway: '10.213.141.1', nameservers: [] }
  await broken.attach(id, { ...networking, bridge: bridgeName(id) })
  await broken.detach(id)
  t.regex(limitations.get('nat')?.message ?? '', /^containers cannot reach outside addresses/)
})

withContainers('a container has its hostname, working directory, user and files', async (t) => {
  const script =
    'hostname; pwd; id -u; id -g; id -G; cat /etc/hostname; echo $HOME; head -1 /etc/hosts'
  const { output } = await runTask(t, fixture(), {
    script,
    container: { User: 'web', Dir: '/tmp' },
  })
  t.deepEqual(output, [
    'stdout:testhost',
    'stdout:/tmp',
    'stdout:1000',
    'stdout:1001',
    'stdout:1001 1005',
    'stdout:testhost',
    'stdout:/home/web',
    'stdout:127.0.0.1\tlocalhost',
  ])
})

withContainers('capabilities and the system call filter are in effect; setuid works', async (t) => {
  const script = `grep -E "^(CapEff|CapInh|NoNewPrivs|Seccomp):" /proc/self/status | tr '\\t' ' '
    mount -t tmpfs none /tmp 2>/dev/null; echo mount $?
    unshare -m true 2>/dev/null; echo unshare $?
    echo x 2>/dev/null > /proc/sys/kernel/hostname; echo sysctl $?
    ls /sys/firmware | wc -l`
  const { output } = await runTask(t, fixture(), { script })
  t.deepEqual(output.slice(0, 4), [
    'stdout:CapInh: 0000000000000000',
    'stdout:CapEff: 00000000a80425fb',
    'stdout:NoNewPrivs: 0',
    'stdout:Seccomp: 2',
  ])
  t.deepEqual(output.slice(4), [
    'stdout:mount 1',
    'stdout:unshare 1',
    'stdout:sysctl 1',
    'stdout:0',
  ])
})

withContainers('non-root users can listen on low ports, and limits match Docker’s', async (t) => {
  const script = `timeout 1 nc -l -p 80 2>/dev/null; echo listened $?
    cat /proc/sys/net/ipv4/ping_group_range | tr '\\t' ' '
    grep -E "core file|open files" /proc/self/limits | tr -s ' '
    ls -d /sys/fs/cgroup/*memory* | wc -l`
  const Ulimits = [{ Name: 'core', Soft: -1, Hard: -1 }]
  const container = { User: 'web', Ulimits }
  const { output } = await runTask(t, fixture(), { script, container })
  t.deepEqual(output.slice(0, 3), [
    // The listener was ended by the timeout, so binding the port succeeded.
    'stdout:listened 143',
    'stdout:0 2147483647',
    'stdout:Max core file size unlimited unlimited bytes ',
  ])
  t.regex(output[3] ?? '', /Max open files \d{4,} /)
  t.not(output.at(-1), 'stdout:0', 'programs can read their limits')
})

withContainers(
  'an open stdin never reaches EOF, and a custom seccomp profile is applied',
  async (t) => {
    const script = 'timeout 1 cat; echo cat $?; mkdir /tmp/a 2>/dev/null; echo mkdir $?'
    const denyMkdir = { names: ['mkdir', 'mkdirat'], action: 'SCMP_ACT_ERRNO' }
    const profile = { defaultAction: 'SCMP_ACT_ALLOW', syscalls: [denyMkdir] }
    const Profile = Buffer.from(JSON.stringify(profile)).toString('base64')
    const container = { OpenStdin: true, Privileges: { Seccomp: { Mode: 'custom', Profile } } }
    const custom = await runTask(t, fixture(), { script, container })
    const printed = custom.output.filter((line) => line.startsWith('stdout:'))
    t.deepEqual(printed, ['stdout:cat 143', 'stdout:mkdir 1'])
    const standard = await runTask(t, fixture(), { script })
    t.deepEqual(standard.output, ['stdout:cat 0', 'stdout:mkdir 0'])
  },
)

testUnless(rootfsMissing ?? missingRuntime('crun+conmon')).serial(
  'a compiled seccomp filter is reused, but never one that an annotation supplied',
  async (t) => {
    const Profile = Buffer.from(
      JSON.stringify({
        defaultAction: 'SCMP_ACT_ALLOW',
        syscalls: [{ names: ['symlink', 'symlinkat'], action: 'SCMP_ACT_ERRNO' }],
      }),
    ).toString('base64')
    const run = async (annotations: Record<string, string>) => {
      const crun = fixtureFor('crun+conmon')()
      const { directory } = await startTask(t, crun, {
        script: 'ln -s a /tmp/b 2>/dev/null; echo $?',
        container: { Privileges: { Seccomp: { Mode: 'custom', Profile } } },
        local: { annotations },
      })
      await crun.executor.wait(directory, { signal: timeoutSignal() })
      const config = await readFile(join(directory, 'config.json'), 'utf8')
      return [...(await readOutput(directory)), config.includes(PROGRAM_ANNOTATION)]
    }
    // The instruction `ret SECCOMP_RET_ALLOW`.
    const allowAll = Buffer.from('060000000000ff7f', 'hex').toString('base64')
    t.deepEqual(await run({ [PROGRAM_ANNOTATION]: allowAll }), ['stdout:0', true])
    t.deepEqual(await run({}), ['stdout:1', false])
    t.deepEqual(await run({}), ['stdout:1', true])
  },
)

testUnless(rootfsMissing ?? missingRuntime('crun+conmon')).serial(
  'starting a container that was killed after it was created fails',
  async (t) => {
    const crun = fixtureFor('crun+conmon')()
    const { executor } = crun
    const plan = await testPlan(crun, { script: 'true' })
    t.teardown(() => executor.remove(plan.directory))
    await mkdir(plan.directory, { recursive: true })
    await executor.prepare(plan, { signal: timeoutSignal() })
    await executor.stop(plan.directory, { signalName: 'SIGKILL', graceMs: 0 })
    await t.throwsAsync(executor.start(plan), { code: 'RUNTIME_FAILED', message: /not running/ })
  },
)

const [, bestMonitor] = (bestRuntime ?? '').split('+')

withContainers('TTY, Init and the log driver "none" take effect', async (t) => {
  // The final `true` stops the shell from replacing itself with the last command.
  const script = 'tty; echo $TERM; cat /proc/1/comm; true'
  const container = { TTY: true, Init: true }
  const { output } = await runTask(t, fixture(), { script, container })
  const lines = output.map((line) => line.replace(/^stdout:/, '').trim())
  if (bestMonitor === 'conmon') t.deepEqual(lines.slice(0, 2), ['/dev/pts/0', 'xterm'])
  t.is(lines.at(-1), 'docker-init')
  const silent = await runTask(t, fixture(), { script: 'echo heard', logDriver: 'none' })
  t.deepEqual(silent.output, bestMonitor === 'conmon' ? [] : ['stdout:heard'])
})

withContainers(
  'the init process reaps orphans, and passes on signals and the exit code',
  async (t) => {
    const orphan =
      'pid=$(sh -c "sleep 0.1 >&- & echo \\$!"); while [ -e /proc/$pid ]; do sleep 0.05; done'
    const script = `trap "exit 9" USR1; ${orphan}; kill -USR1 1; sleep 600 & wait`
    const { exitCode } = await runTask(t, fixture(), { script, container: { Init: true } })
    t.is(exitCode, 9)
  },
)

withContainers('an image’s volume is writable by the container’s user', async (t) => {
  const layer = join(dataDirectory, 'layers/home')
  await mkdir(join(layer, 'home/web'), { recursive: true })
  await chown(join(layer, 'home/web'), 1000, 1001)
  const { output } = await runTask(t, fixture(), {
    script: 'touch /home/web/file && ls /home/web; stat -c %u /home/web; touch /x',
    container: { User: 'web', ReadOnly: true },
    layers: [layer],
    config: { volumes: ['/home/web'] },
  })
  t.deepEqual(output.slice(0, 2), ['stdout:file', 'stdout:1000'])
  t.regex(output.join(), /Read-only file system/)
})

withContainers('capabilities can be added and dropped', async (t) => {
  const container = { CapabilityDrop: ['ALL'], CapabilityAdd: ['NET_BIND_SERVICE'] }
  const { output } = await runTask(t, fixture(), {
    script: 'grep CapEff /proc/self/status',
    container,
  })
  t.deepEqual(output, ['stdout:CapEff:\t0000000000000400'])
})

withContainers(
  'limits are set in the task’s own cgroup, which is removed with the task',
  async (t) => {
    const resources = { Limits: { NanoCPUs: 500_000_000, MemoryBytes: 64 * 1024 * 1024, Pids: 33 } }
    const plan = await startTask(t, fixture(), { script: 'echo up; sleep 600', resources })
    const cgroupPath = `/skein/${plan.task.id}`
    const v1Limit = await readFile(
      `/sys/fs/cgroup/memory${cgroupPath}/memory.limit_in_bytes`,
      'utf8',
    ).catch(() => undefined)
    const value = v1Limit ?? (await readFile(`/sys/fs/cgroup${cgroupPath}/memory.max`, 'utf8'))
    t.is(value.trim(), String(64 * 1024 * 1024))
    const pidsRoot = v1Limit === undefined ? '/sys/fs/cgroup' : '/sys/fs/cgroup/pids'
    t.is((await readFile(`${pidsRoot}${cgroupPath}/pids.max`, 'utf8')).trim(), '33')
    await fixture().executor.remove(plan.directory)
    await t.throwsAsync(readFile(`${pidsRoot}${cgroupPath}/pids.max`, 'utf8'), { code: 'ENOENT' })
  },
)

withContainers(
  'a container that exceeds its memory limit fails and is reported as out of memory',
  async (t) => {
    const script = 'x=$(head -c 200000000 /dev/zero | tr "\\0" x); echo survived'
    const resources = { Limits: { MemoryBytes: 16 * 1024 * 1024 } }
    const container = { Command: ['sh', '-c', `exec sh -c '${script}'`] }
    const plan = await startTask(t, fixture(), { container, resources })
    const exit = await fixture().executor.wait(plan.directory, { signal: timeoutSignal() })
    t.true(exit.outOfMemory)
    t.not(exit.exitCode, 0)
  },
)

withContainers('bind mounts, volumes, tmpfs and a read-only root work as specified', async (t) => {
  const source = join(dataDirectory, 'shared')
  await mkdir(source, { recursive: true })
  await writeFile(join(source, 'word'), 'hello\n')
  const script = `cat /shared/word; touch /shared/x 2>/dev/null; echo bind $?
    cat /word; echo x 2>/dev/null >/word; echo file $?
    touch /x 2>/dev/null; echo root $?; touch /scratch/x; echo tmpfs $?
    touch /data/x; echo volume $?`
  const { output } = await runTask(t, fixture(), {
    script,
    container: {
      ReadOnly: true,
      Mounts: [
        { Type: 'bind', Source: source, Target: '/tmp', ReadOnly: true },
        { Type: 'bind', Source: source, Target: '/shared', ReadOnly: true },
        { Type: 'bind', Source: join(source, 'word'), Target: '/word', ReadOnly: true },
        { Type: 'tmpfs', Target: '/scratch' },
        { Type: 'volume', Source: 'numbers', Target: '/data' },
      ],
    },
  })
  t.deepEqual(output, [
    'stdout:hello',
    'stdout:bind 1',
    'stdout:hello',
    'stdout:file 1',
    'stdout:root 1',
    'stdout:tmpfs 0',
    'stdout:volume 0',
  ])
  t.is(await readFile(join(dataDirectory, 'volumes/numbers/x'), 'utf8'), '')
})

withContainers(
  'container monitors do not keep a disk mounted after the host unmounts it',
  async (t) => {
    if (bestMonitor !== 'conmon') {
      t.pass('the sh monitor shares its runtime’s mount namespace')
      return
    }
    const plan = await startTask(t, fixture(), { script: 'echo up; sleep 600' })
    const monitor = readFileSync(new TaskFiles(plan.directory).monitorPid, 'utf8').trim()
    t.is(readlinkSync(`/proc/${monitor}/ns/mnt`), readlinkSync('/proc/self/ns/mnt'))
  },
)

withContainers('one container’s writes are not seen by another of the same image', async (t) => {
  await runTask(t, fixture(), { script: 'echo mine > /etc/mark' })
  const { output } = await runTask(t, fixture(), { script: 'cat /etc/mark 2>/dev/null; echo $?' })
  t.deepEqual(output, ['stdout:1'])
})

withContainers('many layers with long paths can be mounted as one root', async (t) => {
  const layers: string[] = []
  for (let index = 0; index < 60; index += 1) {
    const layer = join(dataDirectory, 'layers', 'l'.repeat(80), String(index))
    await mkdir(join(layer, 'etc'), { recursive: true })
    await writeFile(join(layer, 'etc/top'), `${index}\n`)
    await writeFile(join(layer, `etc/of-${index}`), '')
    layers.push(layer)
  }
  const { executor } = fixture()
  const plain = await testPlan(fixture(), { script: 'cat /etc/top; ls /etc | grep -c of-' })
  const image = { ...plain.image, layerDirectories: [rootfs, ...layers] }
  const plan = { ...plain, image }
  t.teardown(() => executor.remove(plan.directory))
  const signal = timeoutSignal()
  await executor.prepare(plan, { signal })
  await executor.start(plan)
  t.is((await executor.wait(plan.directory, { signal })).exitCode, 0)
  t.deepEqual(await readOutput(plan.directory), ['stdout:59', 'stdout:60'])
})

withContainers('a log is rotated at its size limit and stays readable', async (t) => {
  const script = 'yes 0123456789012345678901234567890123456789 | head -n 250000; echo last'
  const { output, exitCode } = await runTask(t, fixture(), { script })
  t.is(exitCode, 0)
  t.is(output.at(-1), 'stdout:last')
  t.true(output.length < 250_000)
})

withContainers('containers work when the data directory has a long path', async (t) => {
  const long = join(dataDirectory, 'long'.repeat(20), 'path'.repeat(20))
  await mkdir(long, { recursive: true })
  const deep = { ...fixture(), dataDirectory: long }
  const { output, exitCode } = await runTask(t, deep, { script: 'echo deep; exit 4' })
  t.deepEqual([output, exitCode], [['stdout:deep'], 4])
})

withContainers(
  'containers work when the data directory’s name contains overlayfs separators',
  async (t) => {
    const odd = join(dataDirectory, 'a:b,c')
    await mkdir(odd)
    const { output } = await runTask(
      t,
      { ...fixture(), dataDirectory: odd },
      { script: 'echo odd' },
    )
    t.deepEqual(output, ['stdout:odd'])
  },
)

withContainers('a missing program fails with the runtime’s error message', async (t) => {
  const plan = await testPlan(fixture(), { container: { Command: ['/no/such/program'] } })
  t.teardown(() => fixture().executor.remove(plan.directory))
  const attempt = async (): Promise<void> => {
    await fixture().executor.prepare(plan, { signal: timeoutSignal() })
    await fixture().executor.start(plan)
  }
  await t.throwsAsync(attempt, { code: 'RUNTIME_FAILED', message: /no\/such\/program/ })
})

withContainers('containers reach each other and the node over the bridge', async (t) => {
  const networking = (host: number): TaskNetworking => ({
    cidr: `${SUBNET}.${host}/24`,
    gateway: `${SUBNET}.1`,
    bridge: bridgeName(nodeId),
    nameservers: ['192.0.2.53'],
  })
  const server = await startTask(t, fixture(), {
    script: 'mkdir /www; echo from-two > /www/index.html; echo up; exec httpd -f -p 80 -h /www',
    networking: networking(2),
  })
  await untilOutput(server.directory, 'up')
  const node = createServer((_, response) => response.end('from-node'))
  await new Promise<void>((resolve) => {
    node.listen(0, () => resolve())
  })
  t.teardown(() => node.close())
  const address = node.address()
  const port = typeof address === 'object' && address !== null ? address.port : 0
  const script = `ping -c 1 -W 2 ${SUBNET}.2 >/dev/null && echo pinged
    i=0; until wget -q -O - http://${SUBNET}.2/; do
      i=$((i+1)); [ $i -lt 50 ] || exit 1; sleep 0.1; done
    wget -q -O - http://${SUBNET}.1:${port}/; echo
    grep nameserver /etc/resolv.conf; grep testhost /etc/hosts; ip route | head -1`
  const { output } = await runTask(t, fixture(), { script, networking: networking(3) })
  t.deepEqual(output, [
    'stdout:pinged',
    'stdout:from-two',
    'stdout:from-node',
    'stdout:nameserver 192.0.2.53',
    `stdout:${SUBNET}.3\ttesthost`,
    `stdout:default via ${SUBNET}.1 dev eth0 `,
  ])
  const response = await fetch(`http://${SUBNET}.2/`)
  t.is(await response.text(), 'from-two\n')
})

withContainers('a container can reach outside hosts that have no route back to it', async (t) => {
  const suffix = nodeId.slice(-8)
  const outside = `skout-${suffix}`
  const device = `sko${suffix}`
  const ip = (...args: readonly string[]): Buffer => execFileSync('ip', args)
  t.teardown(() => {
    ip('link', 'delete', device)
    ip('netns', 'delete', outside)
  })
  ip('netns', 'add', outside)
  ip('link', 'add', device, 'up', 'type', 'veth', 'peer', 'name', 'eth0', 'netns', outside)
  ip('address', 'add', '198.51.100.1/30', 'dev', device)
  ip('-n', outside, 'address', 'add', '198.51.100.2/30', 'dev', 'eth0')
  ip('-n', outside, 'link', 'set', 'eth0', 'up')
  const networking = {
    cidr: `${SUBNET}.20/24`,
    gateway: `${SUBNET}.1`,
    bridge: bridgeName(nodeId),
    nameservers: [],
  }
  const script = 'ping -c 1 -W 5 198.51.100.2 >/dev/null && echo reached'
  const { output } = await runTask(t, fixture(), { script, networking })
  t.deepEqual(output, ['stdout:reached'])
})

async function executorWithoutRuntime() {
  const swarm = { nodeId: () => nodeId, addressPools: () => [] }
  const options = { dataDirectory, swarm, kind: 'process' } as const
  return chooseExecutor({ ...components, networks: network }, options)
}

async function tracesOf(id: string): Promise<string[]> {
  const mounts = (await mountsIn(dataDirectory)).filter((point) => point.includes(id))
  const cgroups = hierarchies().map((hierarchy) => join(hierarchy, DEFAULT_PARENT, id))
  const paths = [networkNamespacePath(id), join(RUNTIME_STATE_ROOT, runtimeName, id), ...cgroups]
  return [...mounts, ...paths.filter((path) => existsSync(path))]
}

withContainers('a node that has lost its runtime still removes its containers', async (t) => {
  await mkdir(join(dataDirectory, 'volumes/kept/part'), { recursive: true })
  const VolumeOptions = { Subpath: 'part' }
  const plan = await startTask(t, fixture(), {
    script: 'echo word >/data/file; echo up; exec sleep 600',
    container: { Mounts: [{ Type: 'volume', Source: 'kept', Target: '/data', VolumeOptions }] },
    networking: {
      cidr: `${SUBNET}.21/24`,
      gateway: `${SUBNET}.1`,
      bridge: bridgeName(nodeId),
      nameservers: [],
    },
  })
  await untilOutput(plan.directory, 'up')
  t.not((await tracesOf(plan.task.id)).length, 0)
  await (await executorWithoutRuntime()).remove(plan.directory)
  t.deepEqual(await tracesOf(plan.task.id), [])
  t.false(existsSync(plan.directory))
  t.is(await readFile(join(dataDirectory, 'volumes/kept/part/file'), 'utf8'), 'word\n')
})

withCgroups('a container that ended without its runtime leaves no process behind', async (t) => {
  const { executor } = fixture()
  const script = `setsid sh -c 'echo $$; echo up; exec sleep 600' & exec sleep 600`
  const plan = { ...(await testPlan(fixture(), { script })), namespaces: { pid: '' } }
  t.teardown(() => executor.remove(plan.directory))
  await executor.prepare(plan, { signal: timeoutSignal() })
  await executor.start(plan)
  await untilOutput(plan.directory, 'up')
  const [firstLine = ''] = await readOutput(plan.directory)
  const pid = Number(firstLine.replace('stdout:', ''))
  t.not(identifyProcess(pid), undefined)
  await (await executorWithoutRuntime()).remove(plan.directory)
  t.is(identifyProcess(pid), undefined)
  t.deepEqual(await tracesOf(plan.task.id), [])
})

withContainers('a container that ended without its runtime can start again', async (t) => {
  const { executor } = fixture()
  const plan = await startTask(t, fixture(), { script: 'echo up; exec sleep 600' })
  const fallback = await executorWithoutRuntime()
  await fallback.stop(plan.directory, { signalName: 'SIGKILL', graceMs: 0 })
  await fallback.release(plan.directory)
  t.deepEqual(await tracesOf(plan.task.id), [])
  await executor.prepare(plan, { signal: timeoutSignal() })
  await executor.start(plan)
  await untilOutput(plan.directory, 'up')
})

withContainers('an address can be reused as soon as its task has been released', async (t) => {
  const networking = {
    cidr: `${SUBNET}.9/24`,
    gateway: `${SUBNET}.1`,
    bridge: bridgeName(nodeId),
    nameservers: [],
  }
  for (const word of ['first', 'second', 'third']) {
    const script = `mkdir /www; echo ${word} > /www/index.html
      httpd -p 80 -h /www; echo up; sleep 600`
    const plan = await startTask(t, fixture(), { script, networking })
    await untilOutput(plan.directory, 'up')
    t.is(await (await fetch(`http://${SUBNET}.9/`)).text(), `${word}\n`)
    await fixture().executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
    await fixture().executor.release(plan.directory)
    await t.throwsAsync(readFile(networkNamespacePath(plan.task.id)), { code: 'ENOENT' })
  }
})

withContainers(
  'releasing a task removes the check file that a dead daemon left under /run',
  async (t) => {
    const plan = await startTask(t, fixture(), { script: 'sleep 600', check: 'true' })
    const { executor } = fixture()
    const checks = join(RUNTIME_STATE_ROOT, `${runtimeName}-checks`)
    await requireCapability(executor, 'exec').check(plan.directory, {
      timeoutMs: 9_000,
      signal: AbortSignal.timeout(9_000),
    })
    t.false(readdirSync(checks).includes(plan.task.id))
    // The runtime writes this file when a check starts.
    await writeFile(join(checks, plan.task.id), '4711')
    await executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
    await executor.release(plan.directory)
    t.false(readdirSync(checks).includes(plan.task.id))
  },
)

withContainers('removed containers leave nothing behind', (t) => {
  const mounts = execFileSync('cat', ['/proc/mounts'], { encoding: 'utf8' })
  t.false(mounts.includes(dataDirectory))
  const links = execFileSync('ip', ['-o', 'link', 'show', 'master', bridgeName(nodeId)])
  t.is(links.toString(), '')
})

test('findTool finds only executables on the search path', (t) => {
  t.regex(findTool('sh') ?? '', /\/sh$/)
  t.is(findTool('no-such-tool-at-all'), undefined)
})
