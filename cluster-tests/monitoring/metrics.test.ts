/** Checks the content of `/metrics` on a manager and a worker that run real containers. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import test from 'ava'
import { api, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { parseTraffic } from '../../src/host/host-usage.ts'
import { documentedMetrics } from '../../src/features/metrics/collectors/testing/exposition.ts'
import type { Exposition } from '../../src/features/metrics/collectors/testing/exposition.ts'
import { scrape } from '../harness/metrics.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SECRET = 'correct-horse-battery'
const MIB = 2 ** 20
const WEB = { container_label_com_docker_swarm_service_name: 'shop_web' }

const swarm = new TestSwarm(2, 50)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
const withCgroups = testRequiring('root', 'mounts', 'namespaces').serial

function untilMetrics(
  daemon: Daemon,
  description: string,
  isReady: (metrics: Exposition) => boolean,
): Promise<Exposition> {
  return until(description, async () => {
    const metrics = await scrape(daemon)
    return isReady(metrics) && metrics
  })
}

test.serial.before(() => swarm.start())
test.after.always(() => swarm[Symbol.asyncDispose]())

test.serial('a node outside a swarm reports on its machine and daemon', async (t) => {
  const metrics = await scrape(manager)
  t.deepEqual(
    metrics.all('skein_collector_success').filter(({ value }) => value !== 1),
    [],
  )
  t.is(
    metrics.all('node_cpu_seconds_total', { mode: 'idle' }).length,
    metrics.value('machine_cpu_cores'),
  )
  t.true(metrics.value('node_filesystem_size_bytes', { mountpoint: '/' }) > 0)
  t.true(metrics.value('process_resident_memory_bytes') > 0)
  t.is(metrics.value('swarm_node_manager'), 0)
  t.notRegex(metrics.text, /skein_raft|swarm_manager|swarm_node_info/)
})

test.serial('members report on their tasks, the swarm, Raft, links and images', async (t) => {
  await swarm.form(1)
  await swarm.loadImage()
  const stack = 'com.docker.stack.namespace=shop'
  const create = ['service', 'create', '--detach', '--name']
  await skeinOk(
    manager,
    ...[...create, 'shop_web', '--mode', 'global', '--publish', '18050:80'],
    ...['--label', stack, '--container-label', stack, '--container-label', `key=${SECRET}`],
    ...['--env', `KEY=${SECRET}`, '--health-cmd', 'true', '--health-interval', '1s', IMAGE],
  )
  await skeinOk(manager, ...create, 'nowhere', '--constraint', 'node.labels.gpu==yes', IMAGE)
  await swarm.untilRunning(manager, 2)

  const frontend = { service: 'shop_web', frontend: 'tcp/18050' }
  const managed = await untilMetrics(
    manager,
    'two backends',
    (metrics) => metrics.value('skein_balancer_backends', frontend) === 2,
  )
  t.is(managed.value('swarm_manager_leader'), 1)
  t.is(managed.value('swarm_manager_nodes', { state: 'ready' }), 2)
  t.is(managed.value('swarm_manager_tasks_total', { state: 'running' }), 2)
  t.is(managed.value('skein_service_replicas_running', { service: 'shop_web', stack: 'shop' }), 2)
  t.is(managed.value('skein_service_replicas_desired', { service: 'nowhere' }), 1)
  t.is(managed.value('skein_scheduler_unschedulable_tasks'), 1)
  t.is(managed.value('skein_problems', { kind: 'replicas-missing' }), 1)
  t.is(managed.value('skein_problems', { kind: 'node-down' }), 0)
  t.is(managed.value('skein_raft_leadership_won_total'), 1)
  t.is(managed.value('skein_raft_is_leader'), 1)
  t.is(managed.value('skein_link_up', { peer: 'n2' }), 1)

  const working = await scrape(worker)
  const stackLabel = { container_label_com_docker_stack_namespace: 'shop' }
  t.true(working.value('container_memory_rss', { ...WEB, ...stackLabel, image: IMAGE }) > 0)
  t.true(working.value('engine_daemon_health_checks_total') > 0)
  t.true(working.value('skein_raft_applied_index') > 0)
  t.true(working.value('skein_image_received_bytes_total', { source: 'peer' }) > 0)
  t.is(
    working.value('skein_image_received_bytes_total', { source: 'peer' }),
    managed.value('skein_image_sent_bytes_total'),
  )
  t.notRegex(working.text, /swarm_manager/)
  t.false(`${managed.text}${working.text}`.includes(SECRET))
})

test.serial("a task's traffic matches the figures inside its network namespace", async (t) => {
  const [pid] = swarm.containerPids([worker])
  const inside = () => parseTraffic(readFileSync(`/proc/${pid}/net/dev`, 'utf8')).get('eth0')
  // The first scrape reads the container's own table, and later ones the host's.
  await scrape(worker)
  const [before, metrics, after] = [inside(), await scrape(worker), inside()]
  for (const [verb, side] of [
    ['receive', 'received'],
    ['transmit', 'sent'],
  ] as const) {
    const bytes = metrics.value(`container_network_${verb}_bytes_total`, WEB)
    t.true(
      bytes > 0 && bytes >= Number(before?.[side].bytes) && bytes <= Number(after?.[side].bytes),
      verb,
    )
  }
})

/** Reads a process's cgroup directly, in either version. */
function readCgroup(pid: number): { cpuSeconds: number; memoryBytes: number } {
  const groups = readFileSync(`/proc/${pid}/cgroup`, 'utf8')
  const read = (controller: string, name: string): string => {
    const line = new RegExp(`^\\d+:((?:\\w+,)*${controller}(?:,\\w+)*):(.*)$`, 'm')
    const [, hierarchy, path] = line.exec(groups) ?? []
    return readFileSync(`/sys/fs/cgroup/${hierarchy}${path}/${name}`, 'utf8')
  }
  return groups.includes(':memory:')
    ? {
        cpuSeconds: Number(read('cpuacct', 'cpuacct.usage')) / 1e9,
        memoryBytes: Number(read('memory', 'memory.usage_in_bytes')),
      }
    : {
        cpuSeconds: Number(/usage_usec (\d+)/.exec(read('', 'cpu.stat'))?.[1]) / 1e6,
        memoryBytes: Number(read('', 'memory.current')),
      }
}

withCgroups("a busy container's CPU and memory are within 5 % of its cgroup's", async (t) => {
  const script = `head -c ${32 * MIB} /dev/zero >/dev/shm/held; while :; do :; done`
  const limits = ['--cpus', '0.5', '--memory', '128m']
  await skeinOk(manager, 'run', '--detach', '--name', 'busy', ...limits, IMAGE, 'sh', '-c', script)
  const busy = { name: 'busy' }
  const { State } = (await api(manager.socket, 'GET', '/containers/busy/json')) as {
    State: { Pid: number }
  }
  await until('two seconds of CPU time', () =>
    Promise.resolve(readCgroup(State.Pid).cpuSeconds > 2),
  )
  const before = readCgroup(State.Pid)
  const metrics = await scrape(manager)
  const after = readCgroup(State.Pid)
  const cpuSeconds = metrics.value('container_cpu_usage_seconds_total', busy)
  const memoryBytes = metrics.value('container_memory_usage_bytes', busy)
  t.log({ before, metrics: { cpuSeconds, memoryBytes }, after })
  t.true(before.cpuSeconds <= cpuSeconds && cpuSeconds <= after.cpuSeconds)
  t.true(memoryBytes > 32 * MIB && Math.abs(memoryBytes / after.memoryBytes - 1) <= 0.05)
  t.is(metrics.value('container_spec_memory_limit_bytes', busy), 128 * MIB)
  t.is(metrics.value('container_spec_cpu_quota', busy), 50_000)
  t.true(metrics.value('container_cpu_cfs_periods_total', busy) > 0)
})

withCgroups('the series follow an update, a pause, a restart and a rename', async (t) => {
  const busy = { name: 'busy' }
  const paused = (metrics: Exposition): number =>
    metrics.value('engine_daemon_container_states_containers', { state: 'paused' })
  await api(manager.socket, 'POST', '/containers/busy/update', { NanoCpus: 1e8 })
  t.is((await scrape(manager)).value('container_spec_cpu_quota', busy), 10_000)
  await api(manager.socket, 'POST', '/containers/busy/pause')
  const before = await scrape(manager)
  t.is(paused(before), 1)
  await api(manager.socket, 'POST', '/containers/busy/unpause')
  t.is(paused(await scrape(manager)), 0)
  await api(manager.socket, 'POST', '/containers/busy/restart?t=0')
  await api(manager.socket, 'POST', '/containers/busy/rename?name=renamed')
  const after = await scrape(manager)
  const started = 'container_start_time_seconds'
  t.true(after.value(started, { name: 'renamed' }) > before.value(started, busy))
  t.is(after.all('container_network_receive_bytes_total', { name: 'renamed' }).length, 1)
  t.deepEqual(after.all(started, busy), [])
})

withCgroups('a removed container leaves no series and no open files', async (t) => {
  const { Id } = (await api(manager.socket, 'GET', '/containers/renamed/json')) as { Id: string }
  const hasOpenCgroup = async (): Promise<boolean> => {
    const { stdout } = await run('ls', ['-l', `/proc/${manager.pid}/fd`])
    return new RegExp(`/sys/fs/cgroup/.*${Id}`).test(stdout)
  }
  t.true(await hasOpenCgroup())
  await api(manager.socket, 'DELETE', '/containers/renamed?force=1')
  t.false(await hasOpenCgroup())
  t.false((await scrape(manager)).text.includes(Id))
})

test.serial('every label is in the reference, and no series occurs twice', async (t) => {
  const documented = documentedMetrics()
  const { series } = await scrape(manager)
  const common = /^(id|name|image|container_label_com_docker_\w+)$/
  const undocumented = series.flatMap(({ name, labels }) =>
    Object.keys(labels)
      .filter((label) => !(name.startsWith('container_') && common.test(label)) && label !== 'le')
      .filter((label) => documented.get(name)?.labels.includes(label) !== true)
      .map((label) => `${name} ${label}`),
  )
  t.deepEqual(undocumented, [])
  t.is(
    new Set(series.map(({ name, labels }) => JSON.stringify([name, labels]))).size,
    series.length,
  )
})

testRequiring('promtool').serial('promtool objects only to inherited names', async (t) => {
  const { text } = await scrape(manager)
  const { stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], {
    input: text,
    encoding: 'utf8',
  })
  const inherited = [
    /^swarm_manager_\w+_total non-counter metrics should not have "_total" suffix$/,
    /^node_memory_\w+ metric names should be written in 'snake_case' not 'camelCase'$/,
  ]
  const findings = `${stdout}${stderr}`.trim().split('\n')
  t.deepEqual(
    findings.filter((line) => !inherited.some((pattern) => pattern.test(line))),
    [],
  )
})

test.serial('the series of a removed service disappear', async (t) => {
  await skeinOk(manager, 'service', 'rm', 'shop_web')
  const metrics = await untilMetrics(
    manager,
    'no series of the service',
    ({ text }) => !text.includes('shop_web'),
  )
  t.deepEqual(
    metrics.all('skein_collector_success').filter(({ value }) => value !== 1),
    [],
  )
})
