import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, readdirSync, readlinkSync } from 'node:fs'
import { createServer } from 'node:http'
import { chown, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { patience } from '../../base/testing/until.ts'
import { systemClock } from '../../base/clock.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { lackOf, testUnless } from '../../base/testing/needs.ts'
import type { Lack } from '../../base/testing/needs.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import { BridgeTaskNetworks, bridgeName, networkNamespacePath } from '../bridge-task-networks.ts'
import type { TaskNetworking } from '../executor.ts'
import {
  executorConformance,
  outputOf,
  runTask,
  startTask,
  untilOutput,
} from '../testing/executor-conformance.ts'
import type { ExecutorPlace } from '../testing/executor-conformance.ts'
import { makeRootfs } from '../testing/rootfs.ts'
import { subpathConformance } from '../testing/subpath-conformance.ts'
import { testPlan } from '../testing/test-plans.ts'
import { workConformance } from '../testing/operations-conformance.ts'
import {
  NESTED_CANDIDATES,
  RUNTIME_CANDIDATES,
  RUNTIME_STATE_ROOT,
  labelOf,
  probeRuntimes,
} from './probe.ts'
import { findTool } from '../../host/find-tool.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { initMount } from './init.ts'
import type { RuntimeCandidate } from './probe.ts'
import { containerState, livingState } from './runtime.ts'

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

const rootfsLack = lackOf('root', 'busybox')
const places = new Map<string, ExecutorPlace>()
/** What a container offers works on a whole host too. */
const CANDIDATES = [...RUNTIME_CANDIDATES, ...NESTED_CANDIDATES]
const reasons = new Map<string, string>()
if (rootfsLack === undefined) {
  await mkdir(rootfs)
  await makeRootfs(rootfs)
  for (const candidate of CANDIDATES) await tryCandidate(candidate)
}

async function tryCandidate(candidate: RuntimeCandidate): Promise<void> {
  const options = { dataDirectory, candidates: [candidate] }
  const { executor, refusals } = await probeRuntimes(components, options)
  const name = labelOf(candidate)
  if (executor !== undefined) places.set(name, { executor, dataDirectory, rootfs })
  reasons.set(name, refusals.join('; '))
}

function lackOfRuntime(name: string): Lack | undefined {
  return places.has(name) ? undefined : { need: name, reason: reasons.get(name) ?? '' }
}

function placeOf(name: string): () => ExecutorPlace {
  return () => {
    const place = places.get(name)
    if (place === undefined) throw new Error(`${name} does not work here`)
    return place
  }
}

test.after.always(async () => {
  await network.dispose()
  await rm(dataDirectory, { recursive: true, force: true })
})

for (const name of CANDIDATES.map(labelOf)) {
  executorConformance(testUnless(rootfsLack ?? lackOfRuntime(name)).serial, name, placeOf(name))
  workConformance(testUnless(rootfsLack ?? lackOfRuntime(name)).serial, name, placeOf(name))
  subpathConformance(testUnless(rootfsLack ?? lackOfRuntime(name)).serial, name, placeOf(name))
}

const best = [...places.keys()][0]
const runtimeName = best?.split('+')[0] ?? ''
const [firstName = ''] = reasons.keys()
const withContainers = testUnless(
  rootfsLack ?? (best === undefined ? lackOfRuntime(firstName) : undefined),
).serial
const place = placeOf(best ?? 'no runtime')

withContainers('probing finds the best runtime and says why', async (t) => {
  const { executor } = await probeRuntimes(components, { dataDirectory })
  t.is(executor?.name, best)
  t.regex(executor?.reason ?? '', /ran a test container/)
})

withContainers('probing removes what a daemon left that was killed while it probed', async (t) => {
  const id = newIdentifier(systemRandom)
  const probes = join(dataDirectory, 'probe')
  const { executor } = place()
  const plan = await testPlan(place(), { script: 'exit 7' })
  const cut = { ...plan, task: { ...plan.task, id }, directory: join(probes, id, id) }
  await mkdir(cut.directory, { recursive: true })
  await executor.prepare(cut, { signal: patience() })
  t.is((await executor.inspect(cut.directory)).state, 'created')
  t.is((await probeRuntimes(components, { dataDirectory })).executor?.name, best)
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
  const withRuntime = testUnless(rootfsLack ?? lackOfRuntime(label)).serial
  withRuntime(`${name}: its files say of a living container what it says itself`, async (t) => {
    const { executor } = placeOf(label)()
    const stateRoot = join(RUNTIME_STATE_ROOT, name)
    const host = { hidesUnifiedTree: false, isNested: false }
    const runtime = { name, path: findTool(name) ?? '', stateRoot, ...host }
    const plan = await testPlan(placeOf(label)(), { script: 'sleep 600' })
    t.teardown(() => executor.remove(plan.directory))
    const states = async () => {
      const [{ state }, said] = [
        await executor.inspect(plan.directory),
        await containerState(runtime, plan.task.id),
      ]
      return [state, livingState(runtime, plan.task.id), said?.status]
    }
    await executor.prepare(plan, { signal: patience() })
    t.deepEqual(await states(), ['created', 'created', 'created'])
    await executor.start(plan)
    t.deepEqual(await states(), ['running', 'running', 'running'])
  })
}

withContainers('a host that cannot network containers is told so, with the reason', async (t) => {
  const crippled = new BridgeTaskNetworks({ log }, { nodeId: () => nodeId, addressPools: () => [] })
  // A name that no device can have makes the real tool refuse for real.
  crippled.probe = (id) => BridgeTaskNetworks.prototype.probe.call(crippled, `${id.slice(0, -1)}/`)
  const options = { dataDirectory }
  const { executor, refusals } = await probeRuntimes({ ...components, network: crippled }, options)
  t.is(executor, undefined)
  t.regex(refusals.join(), /cannot connect containers to a network: .*not a valid ifname/)
})

withContainers('a container has its hostname, working directory, user and files', async (t) => {
  const script =
    'hostname; pwd; id -u; id -g; id -G; cat /etc/hostname; echo $HOME; head -1 /etc/hosts'
  const { output } = await runTask(t, place(), { script, container: { User: 'web', Dir: '/tmp' } })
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
  const { output } = await runTask(t, place(), { script })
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

withContainers('ordinary users listen on low ports, and limits are as under Docker', async (t) => {
  const script = `timeout 1 nc -l -p 80 2>/dev/null; echo listened $?
    cat /proc/sys/net/ipv4/ping_group_range | tr '\\t' ' '
    grep -E "core file|open files" /proc/self/limits | tr -s ' '
    ls -d /sys/fs/cgroup/*memory* | wc -l`
  const Ulimits = [{ Name: 'core', Soft: -1, Hard: -1 }]
  const container = { User: 'web', Ulimits }
  const { output } = await runTask(t, place(), { script, container })
  t.deepEqual(output.slice(0, 3), [
    // Ended by the time limit, not refused.
    'stdout:listened 143',
    'stdout:0 2147483647',
    'stdout:Max core file size unlimited unlimited bytes ',
  ])
  t.regex(output[3] ?? '', /Max open files \d{4,} /)
  t.not(output.at(-1), 'stdout:0', 'programs can read their limits')
})

withContainers(
  'an open input never ends; a seccomp profile of one’s own is in effect',
  async (t) => {
    const script = 'timeout 1 cat; echo cat $?; mkdir /tmp/a 2>/dev/null; echo mkdir $?'
    const refusal = { names: ['mkdir', 'mkdirat'], action: 'SCMP_ACT_ERRNO' }
    const profile = { defaultAction: 'SCMP_ACT_ALLOW', syscalls: [refusal] }
    const Profile = Buffer.from(JSON.stringify(profile)).toString('base64')
    const container = { OpenStdin: true, Privileges: { Seccomp: { Mode: 'custom', Profile } } }
    const own = await runTask(t, place(), { script, container })
    const printed = own.output.filter((line) => line.startsWith('stdout:'))
    t.deepEqual(printed, ['stdout:cat 143', 'stdout:mkdir 1'])
    const usual = await runTask(t, place(), { script })
    t.deepEqual(usual.output, ['stdout:cat 0', 'stdout:mkdir 0'])
  },
)

const hasInit = initMount() !== undefined
const [, bestMonitor] = (best ?? '').split('+')

withContainers('a terminal, a first process and silence are given to who asks', async (t) => {
  // The shell would replace itself with a program that comes last.
  const script = 'tty; echo $TERM; cat /proc/1/comm; true'
  const container = { TTY: true, Init: true }
  const { output } = await runTask(t, place(), { script, container })
  const words = output.map((line) => line.replace(/^stdout:/, '').trim())
  if (bestMonitor === 'conmon') t.deepEqual(words.slice(0, 2), ['/dev/pts/0', 'xterm'])
  t.is(words.at(-1), hasInit ? 'docker-init' : 'sh')
  const silent = await runTask(t, place(), { script: 'echo heard', logDriver: 'none' })
  t.deepEqual(silent.output, bestMonitor === 'conmon' ? [] : ['stdout:heard'])
})

withContainers(
  'a database’s image keeps its files in a volume that its user can write',
  async (t) => {
    const layer = join(dataDirectory, 'layers/home')
    await mkdir(join(layer, 'home/web'), { recursive: true })
    await chown(join(layer, 'home/web'), 1000, 1001)
    const { output } = await runTask(t, place(), {
      script: 'touch /home/web/file && ls /home/web; stat -c %u /home/web; touch /x',
      container: { User: 'web', ReadOnly: true },
      layers: [layer],
      config: { volumes: ['/home/web'] },
    })
    t.deepEqual(output.slice(0, 2), ['stdout:file', 'stdout:1000'])
    t.regex(output.join(), /Read-only file system/)
  },
)

withContainers('capabilities can be added and dropped', async (t) => {
  const container = { CapabilityDrop: ['ALL'], CapabilityAdd: ['NET_BIND_SERVICE'] }
  const { output } = await runTask(t, place(), {
    script: 'grep CapEff /proc/self/status',
    container,
  })
  t.deepEqual(output, ['stdout:CapEff:\t0000000000000400'])
})

withContainers('limits are in the task’s own cgroup, which vanishes with it', async (t) => {
  const resources = { Limits: { NanoCPUs: 500_000_000, MemoryBytes: 64 * 1024 * 1024, Pids: 33 } }
  const plan = await startTask(t, place(), { script: 'echo up; sleep 600', resources })
  const memory = `/skein/${plan.task.id}`
  const v1 = await readFile(`/sys/fs/cgroup/memory${memory}/memory.limit_in_bytes`, 'utf8').catch(
    () => undefined,
  )
  const value = v1 ?? (await readFile(`/sys/fs/cgroup${memory}/memory.max`, 'utf8'))
  t.is(value.trim(), String(64 * 1024 * 1024))
  const pids = v1 === undefined ? '/sys/fs/cgroup' : '/sys/fs/cgroup/pids'
  t.is((await readFile(`${pids}${memory}/pids.max`, 'utf8')).trim(), '33')
  await place().executor.remove(plan.directory)
  await t.throwsAsync(readFile(`${pids}${memory}/pids.max`, 'utf8'), { code: 'ENOENT' })
})

withContainers('a container over its memory limit ends with 137 and the reason', async (t) => {
  const script = 'x=$(head -c 200000000 /dev/zero | tr "\\0" x); echo survived'
  const resources = { Limits: { MemoryBytes: 16 * 1024 * 1024 } }
  const container = { Command: ['sh', '-c', `exec sh -c '${script}'`] }
  const plan = await startTask(t, place(), { container, resources })
  const exit = await place().executor.wait(plan.directory, { signal: patience() })
  t.true(exit.outOfMemory)
  t.not(exit.exitCode, 0)
})

withContainers('bind mounts, volumes, tmpfs and a read-only root behave as asked', async (t) => {
  const source = join(dataDirectory, 'shared')
  await mkdir(source, { recursive: true })
  await writeFile(join(source, 'word'), 'hello\n')
  const script = `cat /shared/word; touch /shared/x 2>/dev/null; echo bind $?
    cat /word; echo x 2>/dev/null >/word; echo file $?
    touch /x 2>/dev/null; echo root $?; touch /scratch/x; echo tmpfs $?
    touch /data/x; echo volume $?`
  const { output } = await runTask(t, place(), {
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
  'a disk that the host unmounts is not held by the monitors of containers',
  async (t) => {
    if (bestMonitor !== 'conmon') {
      t.pass('the sh monitor has the mounts of its runtime')
      return
    }
    const plan = await startTask(t, place(), { script: 'echo up; sleep 600' })
    const monitor = readFileSync(new TaskFiles(plan.directory).monitorPid, 'utf8').trim()
    t.is(readlinkSync(`/proc/${monitor}/ns/mnt`), readlinkSync('/proc/self/ns/mnt'))
  },
)

withContainers('one container’s writes are not seen by another of the same image', async (t) => {
  await runTask(t, place(), { script: 'echo mine > /etc/mark' })
  const { output } = await runTask(t, place(), { script: 'cat /etc/mark 2>/dev/null; echo $?' })
  t.deepEqual(output, ['stdout:1'])
})

withContainers('many layers with long paths become one root', async (t) => {
  const layers: string[] = []
  for (let index = 0; index < 60; index += 1) {
    const layer = join(dataDirectory, 'layers', 'l'.repeat(80), String(index))
    await mkdir(join(layer, 'etc'), { recursive: true })
    await writeFile(join(layer, 'etc/top'), `${index}\n`)
    await writeFile(join(layer, `etc/of-${index}`), '')
    layers.push(layer)
  }
  const { executor } = place()
  const plain = await testPlan(place(), { script: 'cat /etc/top; ls /etc | grep -c of-' })
  const image = { ...plain.image, layerDirectories: [rootfs, ...layers] }
  const plan = { ...plain, image }
  t.teardown(() => executor.remove(plan.directory))
  const signal = patience()
  await executor.prepare(plan, { signal })
  await executor.start(plan)
  t.is((await executor.wait(plan.directory, { signal })).exitCode, 0)
  t.deepEqual(await outputOf(plan.directory), ['stdout:59', 'stdout:60'])
})

withContainers('an endless log starts anew at its limit and stays readable', async (t) => {
  const script = 'yes 0123456789012345678901234567890123456789 | head -n 250000; echo last'
  const { output, exitCode } = await runTask(t, place(), { script })
  t.is(exitCode, 0)
  t.is(output.at(-1), 'stdout:last')
  t.true(output.length < 250_000)
})

withContainers('a data directory with a long path is no obstacle', async (t) => {
  const long = join(dataDirectory, 'long'.repeat(20), 'path'.repeat(20))
  await mkdir(long, { recursive: true })
  const deep = { ...place(), dataDirectory: long }
  const { output, exitCode } = await runTask(t, deep, { script: 'echo deep; exit 4' })
  t.deepEqual([output, exitCode], [['stdout:deep'], 4])
})

withContainers('a directory name with overlay’s own separators is no obstacle', async (t) => {
  const odd = join(dataDirectory, 'a:b,c')
  await mkdir(odd)
  const { output } = await runTask(t, { ...place(), dataDirectory: odd }, { script: 'echo odd' })
  t.deepEqual(output, ['stdout:odd'])
})

withContainers(
  'a program that does not exist is the runtime’s refusal, in its words',
  async (t) => {
    const plan = await testPlan(place(), { container: { Command: ['/no/such/program'] } })
    t.teardown(() => place().executor.remove(plan.directory))
    const attempt = async (): Promise<void> => {
      await place().executor.prepare(plan, { signal: patience() })
      await place().executor.start(plan)
    }
    await t.throwsAsync(attempt, { code: 'RUNTIME_FAILED', message: /no\/such\/program/ })
  },
)

withContainers('containers reach each other and the node over the bridge', async (t) => {
  const networking = (host: number): TaskNetworking => ({
    cidr: `${SUBNET}.${host}/24`,
    gateway: `${SUBNET}.1`,
    bridge: bridgeName(nodeId),
    nameservers: ['192.0.2.53'],
  })
  const server = await startTask(t, place(), {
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
  const { output } = await runTask(t, place(), { script, networking: networking(3) })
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

withContainers('a container reaches outside hosts, which need no route back to it', async (t) => {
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
  const { output } = await runTask(t, place(), { script, networking })
  t.deepEqual(output, ['stdout:reached'])
})

withContainers('an address can be used again at once after its holder was released', async (t) => {
  const networking = {
    cidr: `${SUBNET}.9/24`,
    gateway: `${SUBNET}.1`,
    bridge: bridgeName(nodeId),
    nameservers: [],
  }
  for (const word of ['first', 'second', 'third']) {
    const script = `mkdir /www; echo ${word} > /www/index.html
      httpd -p 80 -h /www; echo up; sleep 600`
    const plan = await startTask(t, place(), { script, networking })
    await untilOutput(plan.directory, 'up')
    t.is(await (await fetch(`http://${SUBNET}.9/`)).text(), `${word}\n`)
    await place().executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
    await place().executor.release(plan.directory)
    await t.throwsAsync(readFile(networkNamespacePath(plan.task.id)), { code: 'ENOENT' })
  }
})

withContainers('what a dead daemon’s check left under /run goes with its task', async (t) => {
  const plan = await startTask(t, place(), { script: 'sleep 600', check: 'true' })
  const { executor } = place()
  const checks = join(RUNTIME_STATE_ROOT, `${runtimeName}-checks`)
  await executor.check(plan.directory, { timeoutMs: 9_000, signal: AbortSignal.timeout(9_000) })
  t.false(readdirSync(checks).includes(plan.task.id))
  // As the runtime writes it when a check begins.
  await writeFile(join(checks, plan.task.id), '4711')
  await executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
  await executor.release(plan.directory)
  t.false(readdirSync(checks).includes(plan.task.id))
})

withContainers('nothing is left of removed containers', (t) => {
  const mounts = execFileSync('cat', ['/proc/mounts'], { encoding: 'utf8' })
  t.false(mounts.includes(dataDirectory))
  const links = execFileSync('ip', ['-o', 'link', 'show', 'master', bridgeName(nodeId)])
  t.is(links.toString(), '')
})

test('tools are found on the usual path only when they can be run', (t) => {
  t.regex(findTool('sh') ?? '', /\/sh$/)
  t.is(findTool('no-such-tool-at-all'), undefined)
})
